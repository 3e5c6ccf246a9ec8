// Cache handlers that let all instances of a Next.js application share one HyperCache cluster.
import { Cache } from "./cache.js";
import { IncrementalHandler, type RequestContext, type Value } from "./incremental.js";
import { type Options, settingsOf } from "./options.js";
import { UseCacheHandler } from "./use-cache.js";

export type { Options };

/** Makes the default export of the module that `cacheHandler` names. It connects on first use. */
export function createCacheHandler<V extends Value = Value>(
  options: Options = {},
): new (request: RequestContext) => IncrementalHandler<V> {
  const cache = new Cache(settingsOf(options));
  return class extends IncrementalHandler<V> {
    constructor(request: RequestContext) {
      super(cache, request);
    }
  };
}

/** Makes the default export of a module that `cacheHandlers` names. It connects on first use. */
export function createUseCacheHandler(options: Options = {}): UseCacheHandler {
  return new UseCacheHandler(new Cache(settingsOf(options)));
}
