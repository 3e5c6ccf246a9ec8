// The options of the handlers, with their defaults and checks.

export interface Options {
  /**
   * One or more nodes, as `redis://` or `rediss://`, in a list or with commas between them. Defaults to
   * `HYPERCACHE_URL`, then to localhost.
   */
  url?: string | string[];
  /** Whether members that no URL names are used when a node fails. */
  discover?: boolean;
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
  /** Receives the failures of reads and writes, which Next.js sees only as misses, and of nodes. */
  onError?: (error: Error) => void;
}

export type Settings = Required<Omit<Options, "url">> & { url: string[] };

const MINIMUMS = [["leaseMs", 1], ["waitMs", 0], ["timeoutMs", 1], ["maxAgeSeconds", 1]] as const;

export function settingsOf(options: Options): Settings {
  const urls = options.url ?? process.env.HYPERCACHE_URL ?? "redis://localhost:6379";
  const settings: Settings = {
    // A password may hold a comma, so one counts only before a scheme.
    url: typeof urls === "string" ? urls.split(/\s*,\s*(?=\w+:\/\/)/) : urls,
    discover: options.discover ?? true,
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
  if (!settings.url.length || !settings.url.every((url) => /^rediss?:\/\//.test(url) && URL.canParse(url))) {
    throw new TypeError("HyperCache: url must be one or more redis:// or rediss:// URLs");
  }
  if (new Set(settings.url.map((url) => new URL(url).pathname.slice(1) || "0")).size > 1) {
    throw new TypeError("HyperCache: all URLs must name the same database");
  }
  return settings;
}
