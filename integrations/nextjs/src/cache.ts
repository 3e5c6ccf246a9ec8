// Reads, writes and invalidations for both handlers. Nothing is ever stored without a lease.
import { createHash } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { deserialize, serialize } from "node:v8";
import { type Claim, Claims, now, RecentMisses } from "./claims.js";
import { failure } from "./errors.js";
import { Invalidations } from "./invalidations.js";
import { Nodes } from "./nodes.js";
import type { Settings } from "./options.js";
import { OutdatedPages, type Standing } from "./outdated.js";
import { RevalidatedPaths } from "./paths.js";

/** The server's limit. Longer tags are hashed. */
const MAX_TAG_BYTES = 1024;
/** Waiting polls, because `WAIT` would hold up all else on the connection. */
const POLL_MS = 25;

export interface Query<T> {
  /** Of the path that reads data. Pages have none, since they carry theirs as ordinary tags. */
  implicitTags?: string[];
  /** Whether Next.js will replace this entry, although it is fresh for the server. */
  isDue: (entry: T) => boolean;
}

/** A hit has only an entry, a miss only a claim, and a stale or due entry both. */
export interface Found<T> {
  entry?: T;
  claim?: Claim;
}

/** Times are in seconds from now; an absent one is unlimited. */
export interface Lifetime {
  tags: string[];
  revalidate?: number | false;
  expire?: number;
}

/** The profile of a `revalidateTag`: for how many seconds entries may be served stale. */
export interface Durations {
  expire?: number;
}

export const digest = (text: string): string => createHash("sha256").update(text).digest("base64url");

const serverTags = (tags: string[]) =>
  [...new Set(tags)].filter(Boolean).map((tag) => Buffer.byteLength(tag) > MAX_TAG_BYTES ? digest(tag) : tag);

export const isBuilding = (): boolean => process.env.NEXT_PHASE === "phase-production-build";

export class Cache {
  readonly pageMisses = new RecentMisses();
  readonly outdated: OutdatedPages;
  private readonly nodes: Nodes;
  private readonly paths: RevalidatedPaths;
  /** Unused leases of this process. After a failed render, the next one takes its lease over. */
  private readonly held: Claims;
  private readonly invalidations: Invalidations;

  constructor(readonly settings: Settings) {
    this.nodes = new Nodes(settings);
    this.paths = new RevalidatedPaths(this.nodes, `${settings.prefix}paths`);
    this.outdated = new OutdatedPages(this.nodes, `${settings.prefix}outdated`);
    this.invalidations = new Invalidations(settings.onError);
    this.held = new Claims(settings.leaseMs);
  }

  async read<T>(key: string, query: Query<T>): Promise<Found<T>> {
    // A route handler responds without waiting for its invalidations.
    await this.invalidations.settled();
    const found = await this.tolerating("a read failed and counts as a miss", () => this.lookUp(key, query));
    return found ?? { claim: { at: now() } };
  }

  /** Stores an entry, unless it was invalidated since the claim. Returns whether it did. */
  async fill(key: string, claim: Claim, entry: unknown, lifetime: Lifetime): Promise<boolean> {
    if (!claim.lease) return false;
    const { token, version } = claim.lease;
    const expire = Math.min(lifetime.expire ?? Infinity, this.settings.maxAgeSeconds);
    const fresh = typeof lifetime.revalidate === "number" ? Math.min(lifetime.revalidate, expire) : expire;
    const tags = serverTags(lifetime.tags);
    const options = ["PX", Math.max(1, Math.ceil(fresh * 1000))];
    if (expire > fresh) options.push("STALE", Math.ceil(expire - fresh));
    if (tags.length > 0) options.push("TAGS", tags.length, ...tags);
    this.held.delete(key, claim);
    const reply = await this.tolerating("an entry was not stored", () =>
      this.send<number>("CACHE.FILL", key, token, serialize({ entry, version }), ...options));
    if (reply === undefined) await this.release(key, claim);
    return reply === 1;
  }

  async release(key: string, claim: Claim | undefined): Promise<void> {
    const token = claim?.lease?.token;
    if (!token) return;
    this.held.delete(key, claim);
    await this.tolerating("a lease was not released", () => this.send("CACHE.RELEASE", key, token));
  }

  /** For an entry that Next.js replaces without a lease: the next reader loads it with one. */
  async remove(key: string): Promise<void> {
    await this.tolerating("a replaced entry was not removed", () => this.send("DEL", key));
  }

  /** Rejects unless the cluster has confirmed it. */
  async invalidate(tags: string[], durations?: Durations): Promise<void> {
    const names = serverTags(tags);
    if (names.length === 0 || isBuilding()) return;
    const stale = durations ? Math.min(durations.expire ?? Infinity, this.settings.maxAgeSeconds) : 0;
    await this.invalidations.run(JSON.stringify({ tags: names, stale }), async () => {
      // Data first, or a page could be rendered again from the old data.
      await this.paths.add(tags);
      // A prerendered page with a tag counts as stale anyway, which is all that the longest profile asks.
      if (stale < this.settings.maxAgeSeconds) await this.outdated.addTags(names);
      await this.nodes.send(["TAG.INVALIDATE", ...names, "STALE", Math.floor(stale)]);
    });
  }

  /** For `res.revalidate()`, if its page could not be stored. Rejects unless the cluster has confirmed it. */
  invalidatePage(key: string): Promise<void> {
    return this.invalidations.run(key, async () => {
      if (this.outdated.isKnown(key)) await this.outdated.addPage(key);
      await this.send("DEL", key);
    });
  }

  /** Of a prerendered page. Returns nothing in an outage. */
  standing(key: string, tags: string[], builtAtMs: number): Promise<Standing | undefined> {
    return this.tolerating("a prerendered page was not checked", () =>
      this.outdated.standing(key, serverTags(tags), builtAtMs));
  }

  /** Keeps a prerendered page from coming back when the entry that replaces it has gone. */
  async retire(key: string): Promise<void> {
    this.outdated.remember(key);
    await this.tolerating("a prerendered page was not marked as replaced", () => this.outdated.addPage(key));
  }

  report(what: string, cause: unknown): void {
    this.settings.onError(failure(what, cause));
  }

  private async lookUp<T>(key: string, { implicitTags, isDue }: Query<T>): Promise<Found<T>> {
    const { leaseMs, waitMs, maxAgeSeconds } = this.settings;
    const get = (...options: (string | number)[]) =>
      this.send<[unknown, Buffer | null, Buffer | null]>("CACHE.GET", key, "LEASE", leaseMs, ...options);
    const deadline = now() + waitMs;
    for (;;) {
      const versions = implicitTags ? this.paths.versions(implicitTags) : { latest: 0, required: 0 };
      const [{ latest, required }, [state, bytes, offered]] = await Promise.all([versions, get()]);
      const entry = bytes ? this.decode<T>(bytes, required) : undefined;
      const isHit = String(state) === "hit";
      if (isHit && entry && !isDue(entry)) return { entry };
      // Every entry expires within this `EARLY`, so it asks for the lease of a fresh one.
      const token = isHit ? (await get("EARLY", maxAgeSeconds + 1))[2] : offered;
      if (token) this.held.set(key, { at: now(), lease: { token: String(token), version: latest } });
      if (token || entry || now() >= deadline) return { entry, claim: this.held.get(key) ?? { at: now() } };
      await sleep(POLL_MS);
    }
  }

  private decode<T>(bytes: Buffer, requiredVersion: number): T | undefined {
    try {
      const { entry, version } = deserialize(bytes) as { entry: T; version: number };
      return version >= requiredVersion ? entry : undefined;
    } catch (cause) {
      this.report("an unreadable entry counts as a miss", cause);
      return undefined;
    }
  }

  private send<Reply>(command: string, key: string, ...rest: (string | number | Buffer)[]): Promise<Reply> {
    return this.nodes.send([command, this.settings.prefix + key, ...rest]);
  }

  private async tolerating<T>(what: string, operation: () => Promise<T>): Promise<T | undefined> {
    if (isBuilding() || this.nodes.isDown) return undefined;
    try {
      return await operation();
    } catch (cause) {
      this.report(what, cause);
      return undefined;
    }
  }
}
