// Records which paths were revalidated, in one sorted set of implicit tags and their versions.
//
// `revalidatePath` also expires all data that the path reads afterwards, whichever page stored it. Tags on
// entries cannot express that. So data carries the version at which its load began, and each reader compares
// that with the versions of its own path. `floor` stands for every path that was trimmed from the set. If
// the set is evicted, a new one starts above all earlier versions, so that no revalidation is lost.
import type { Nodes } from "./nodes.js";

const IMPLICIT_TAG_PREFIX = "_N_T_";
const MAX_PATHS = 10_000;

const RECORD = `
local set, time = KEYS[1], redis.call('TIME')
local latest = redis.call('ZSCORE', set, 'latest')
local version = string.format('%.0f', math.max(time[1] * 1e6 + time[2], (latest or 0) + 1))
local floor = redis.call('ZSCORE', set, 'floor') or version
redis.call('ZREM', set, 'latest', 'floor')
for _, tag in ipairs(ARGV) do redis.call('ZADD', set, version, tag) end
while redis.call('ZCARD', set) > ${MAX_PATHS} do floor = redis.call('ZPOPMIN', set)[2] end
redis.call('ZADD', set, version, 'latest', floor, 'floor')
redis.call('PERSIST', set)
return version`;

export interface Versions {
  /** What a load that begins now carries. */
  latest: number;
  /** The lowest that the reader may use. */
  required: number;
}

export class RevalidatedPaths {
  constructor(private readonly nodes: Nodes, private readonly key: string) {}

  /** Records those of the tags that stand for paths. */
  async add(tags: string[]): Promise<void> {
    const paths = tags.filter((tag) => tag.startsWith(IMPLICIT_TAG_PREFIX));
    if (paths.length > 0) await this.record(paths);
  }

  async versions(implicitTags: string[]): Promise<Versions> {
    const command = ["ZMSCORE", this.key, "latest", "floor", ...implicitTags];
    const [latest, ...others] = await this.nodes.send<(number | null)[]>(command);
    if (latest) return { latest, required: Math.max(...others.map((version) => version ?? 0)) };
    const first = await this.record([]);
    return { latest: first, required: first };
  }

  private async record(paths: string[]): Promise<number> {
    return Number(await this.nodes.send<Buffer>(["EVAL", RECORD, 1, this.key, ...paths]));
  }
}
