// An element of Next.js's `cacheHandlers`, for "use cache". Its keys already tell builds apart.
import { buffer } from "node:stream/consumers";
import { type Cache, digest, type Durations } from "./cache.js";
import { Claims, now } from "./claims.js";

/** Next.js's `CacheEntry`. Durations are in seconds from `timestamp`, at which the function was called. */
interface Entry<Body = ReadableStream<Uint8Array>> {
  value: Body;
  tags: string[];
  timestamp: number;
  stale: number;
  revalidate: number;
  expire: number;
}

const keyOf = (cacheKey: string) => `function:${digest(JSON.stringify(cacheKey))}`;
const isDue = ({ timestamp, revalidate }: Entry<Buffer>) => timestamp + revalidate * 1000 < now();

export class UseCacheHandler {
  private readonly claims: Claims;
  private readonly writes = new Map<string, Promise<void>>();

  constructor(private readonly cache: Cache) {
    this.claims = new Claims(cache.settings.leaseMs);
  }

  async get(cacheKey: string, implicitTags: string[]): Promise<Entry | undefined> {
    const key = keyOf(cacheKey);
    await this.writes.get(key);
    const { entry, claim } = await this.cache.read(key, { implicitTags, isDue });
    if (claim) this.claims.set(key, claim);
    if (!entry) return undefined;
    const value = new ReadableStream<Uint8Array>({
      start(controller) {
        // A copy, since the reader may detach it and Buffers share their memory.
        controller.enqueue(new Uint8Array(entry.value));
        controller.close();
      },
    });
    return { ...entry, value, revalidate: claim ? -1 : entry.revalidate };
  }

  async set(cacheKey: string, pending: Promise<Entry>): Promise<void> {
    const key = keyOf(cacheKey);
    const write = this.write(key, pending);
    this.writes.set(key, write);
    await write.finally(() => {
      if (this.writes.get(key) === write) this.writes.delete(key);
    });
  }

  async refreshTags(): Promise<void> {
    // No tags are kept in the process.
  }

  /** Tells Next.js that `get` checks the implicit tags. */
  async getExpiration(): Promise<number> {
    return Infinity;
  }

  updateTags(tags: string[], durations?: Durations): Promise<void> {
    return this.cache.invalidate(tags, durations);
  }

  private async write(key: string, pending: Promise<Entry>): Promise<void> {
    const claim = this.claims.get(key);
    let entry: Entry<Buffer>;
    try {
      const streamed = await pending;
      entry = { ...streamed, value: await buffer(streamed.value) };
    } catch (cause) {
      this.cache.report("a failed render was not stored", cause);
      return this.cache.release(key, claim);
    }
    if (!claim) return this.cache.remove(key);
    // That lease is a later call's, and says nothing of invalidations since this one began.
    if (claim.lease && claim.at > entry.timestamp) return;
    this.claims.delete(key, claim);
    const age = (now() - entry.timestamp) / 1000;
    if (entry.expire <= age) return this.cache.release(key, claim);
    const revalidate = Math.max(0, entry.revalidate - age);
    await this.cache.fill(key, claim, entry, { tags: entry.tags, revalidate, expire: entry.expire - age });
  }
}
