// What Next.js bundles into middleware and edge routes, which have no sockets. Its Node.js server lends
// them its own `cacheHandler`, which reads, writes and invalidates for them. They cannot "use cache".

export function createCacheHandler() {
  const refuse = () => Promise.reject(new Error("HyperCache: the cache needs Next.js's Node.js server"));
  return class {
    get = refuse;
    set = refuse;
    revalidateTag = refuse;
  };
}

/** Next.js passes every invalidation to the `cacheHandler` too, which reaches all entries. */
export function createUseCacheHandler() {
  return { async refreshTags() {}, async updateTags() {} };
}
