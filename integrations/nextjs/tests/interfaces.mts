// Compiles only if the handlers fit the interfaces of the installed Next.js.
import { createCacheHandler, createUseCacheHandler } from "hypercache-nextjs";
import type { CacheHandler as UseCacheHandler } from "next/dist/server/lib/cache-handlers/types.js";
import type { CacheHandler } from "next/dist/server/lib/incremental-cache/index.js";
import type { IncrementalCacheValue } from "next/dist/server/response-cache/types.js";

export const incremental: typeof CacheHandler = createCacheHandler<IncrementalCacheValue>();
export const useCache: UseCacheHandler = createUseCacheHandler();
