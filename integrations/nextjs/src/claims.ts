// What connects a miss with the write that follows it, as Next.js passes nothing from `get` to `set`.

/** The server accepts a token for so long after its lease. */
const GRACE_MS = 60_000;

/** The clock of Next.js's timestamps, in milliseconds. */
export const now = (): number => performance.timeOrigin + performance.now();

/** Covers any load of its key that began after `at`. */
export interface Claim {
  at: number;
  /** Absent if another instance holds it, or the cluster did not answer. */
  lease?: { token: string; version: number };
}

/** Claims by key. They expire, because a failed render never comes back for its claim. */
export class Claims {
  private readonly claims = new Map<string, Claim>();

  constructor(private readonly leaseMs: number) {}

  get(key: string): Claim | undefined {
    return this.claims.get(key);
  }

  set(key: string, claim: Claim): void {
    for (const [oldest, { at }] of this.claims) {
      if (at + this.leaseMs + GRACE_MS > now()) break;
      this.claims.delete(oldest);
    }
    this.claims.delete(key);
    this.claims.set(key, claim);
  }

  delete(key: string, claim: Claim | undefined): void {
    if (this.claims.get(key) === claim) this.claims.delete(key);
  }
}

const MAX_RECENT_MISSES = 1024;

/**
 * Next.js misses a page through one handler, and stores what replaces its fallback shell through another,
 * made when the request began. The first miss since then is the request's own or an earlier one, so its
 * claim covers the render.
 */
export class RecentMisses {
  /** How many there have ever been. */
  count = 0;
  private readonly misses: { key: string; claim: Claim }[] = [];

  add(key: string, claim: Claim): void {
    this.count++;
    if (this.misses.push({ key, claim }) > MAX_RECENT_MISSES) this.misses.shift();
  }

  firstSince(count: number, key: string): Claim | undefined {
    const start = this.misses.length - (this.count - count);
    return start < 0 ? undefined : this.misses.slice(start).find((miss) => miss.key === key)?.claim;
  }
}
