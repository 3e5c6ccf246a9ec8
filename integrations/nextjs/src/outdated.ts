// Decides whether a page that the build prerendered may still be served. No invalidation reaches its files,
// so one sorted set records when each tag was last invalidated, and when each such page was replaced.
import type { Nodes } from "./nodes.js";
import { isImplicitTag, MAX_RECORDS, record } from "./paths.js";

/** A doubtful page is served as a stale one: until it has been rendered again. */
export type Standing = "current" | "doubtful" | "outdated";

const memberOf = (tag: string) => `tag:${tag}`;

export class OutdatedPages {
  /** What this process knows, for an outage or the loss of the set. It holds only prerendered pages. */
  private readonly known = new Set<string>();
  private firstFloor?: number;

  constructor(private readonly nodes: Nodes, private readonly key: string) {}

  remember(page: string): void {
    this.known.add(page);
  }

  isKnown(page: string): boolean {
    return this.known.has(page);
  }

  async addPage(page: string): Promise<void> {
    await record(this.nodes, this.key, [page]);
  }

  async addTags(tags: string[]): Promise<void> {
    await record(this.nodes, this.key, tags.map(memberOf));
  }

  async standing(page: string, tags: string[], builtAtMs: number): Promise<Standing> {
    const [[storedFloor, replaced, ...times], size] = await Promise.all([
      this.nodes.send<(number | null)[]>(["ZMSCORE", this.key, "floor", page, ...tags.map(memberOf)]),
      this.nodes.send<number>(["ZCARD", this.key]),
    ]);
    const isAfterBuild = (microseconds: number | null) => (microseconds ?? 0) > builtAtMs * 1000;
    if (replaced || times.some(isAfterBuild)) {
      this.remember(page);
      return "outdated";
    }
    if (!storedFloor) await record(this.nodes, this.key, []);
    const floor = storedFloor ?? (await this.nodes.send<number>(["ZSCORE", this.key, "floor"]));
    this.firstFloor ??= floor;
    const hasLostRecords = isAfterBuild(floor) && (floor !== this.firstFloor || size >= MAX_RECORDS);
    // Any client may have sent `TAG.INVALIDATE` for a tag of the application, and left no record.
    return hasLostRecords || !tags.every(isImplicitTag) ? "doubtful" : "current";
  }
}
