// The options of the handlers, with their defaults and checks.

export interface Options {
  /** Any node, as `redis://` or `rediss://`. Defaults to `HYPERCACHE_URL`, then to localhost. */
  url?: string;
  /** The name of an existing store. Defaults to `HYPERCACHE_STORE`, then to the URL's database. */
  store?: string;
  /** Begins every key. Applications that share a store need different ones. */
  prefix?: string;
  /** For how long one instance alone may store an entry. It should exceed the slowest render. */
  leaseMs?: number;
  /** How long a miss waits for a render that is under way, before it renders too. */
  waitMs?: number;
  /** How long connecting, or a command, may take. */
  timeoutMs?: number;
  /** No entry is kept for longer, so that those of old builds go away. */
  maxAgeSeconds?: number;
  /** Receives the failures of reads and writes, which Next.js sees only as misses. */
  onError?: (error: Error) => void;
}

export type Settings = Required<Options>;

const MINIMUMS = [["leaseMs", 1], ["waitMs", 0], ["timeoutMs", 1], ["maxAgeSeconds", 1]] as const;

export function settingsOf(options: Options): Settings {
  const settings: Settings = {
    url: options.url ?? process.env.HYPERCACHE_URL ?? "redis://localhost:6379",
    store: options.store ?? process.env.HYPERCACHE_STORE ?? "",
    prefix: options.prefix ?? "next:",
    leaseMs: options.leaseMs ?? 30_000,
    waitMs: options.waitMs ?? 0,
    timeoutMs: options.timeoutMs ?? 2000,
    maxAgeSeconds: options.maxAgeSeconds ?? 30 * 86_400,
    onError: options.onError ?? ((error) => console.error(error.message)),
  };
  for (const name of Object.keys(options)) {
    if (!Object.hasOwn(settings, name)) throw new TypeError(`HyperCache: unknown option ${name}`);
  }
  for (const [name, minimum] of MINIMUMS) {
    if (!Number.isSafeInteger(settings[name]) || settings[name] < minimum) {
      throw new RangeError(`HyperCache: ${name} must be an integer of at least ${minimum}`);
    }
  }
  // The message leaves the URL out, as it may hold a password.
  if (!/^rediss?:\/\//.test(settings.url) || !URL.canParse(settings.url)) {
    throw new TypeError("HyperCache: url must be a redis:// or rediss:// URL");
  }
  return settings;
}
