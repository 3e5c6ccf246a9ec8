// Records which paths were revalidated, in one sorted set of implicit tags and their versions.
//
// `revalidatePath` also expires all data that the path reads afterwards, whichever page stored it. Tags on
// entries cannot express that. So data carries the version at which its load began, and each reader compares
// that with the versions of its own path. `floor` stands for every path that was trimmed from the set. If
// the set is evicted, a new one starts above all earlier versions, so that no revalidation is lost.
import type { Nodes } from "./nodes.js";

const IMPLICIT_TAG_PREFIX = "_N_T_";
export const MAX_RECORDS = 10_000;

const RECORD = `
local set, time = KEYS[1], redis.call('TIME')
local latest = redis.call('ZSCORE', set, 'latest')
local version = string.format('%.0f', math.max(time[1] * 1e6 + time[2], (latest or 0) + 1))
local floor = redis.call('ZSCORE', set, 'floor') or version
redis.call('ZREM', set, 'latest', 'floor')
for _, tag in ipairs(ARGV) do redis.call('ZADD', set, version, tag) end
while redis.call('ZCARD', set) > ${MAX_RECORDS} do floor = redis.call('ZPOPMIN', set)[2] end
redis.call('ZADD', set, version, 'latest', floor, 'floor')
redis.call('PERSIST', set)
return version`;

export const isImplicitTag = (tag: string): boolean => tag.startsWith(IMPLICIT_TAG_PREFIX);

/** Gives members of the set a new version, which is the server's time in microseconds, and returns it. */
export async function record(nodes: Nodes, key: string, members: string[]): Promise<number> {
  return Number(await nodes.send<Buffer>(["EVAL", RECORD, 1, key, ...members]));
}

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
    const paths = tags.filter(isImplicitTag);
    if (paths.length > 0) await record(this.nodes, this.key, paths);
  }

  async versions(implicitTags: string[]): Promise<Versions> {
    const command = ["ZMSCORE", this.key, "latest", "floor", ...implicitTags];
    const [latest, ...others] = await this.nodes.send<(number | null)[]>(command);
    if (latest) return { latest, required: Math.max(...others.map((version) => version ?? 0)) };
    const first = await record(this.nodes, this.key, []);
    return { latest: first, required: first };
  }
}
