// Next.js's `cacheHandler`: pages, route handlers, images, `fetch` and `unstable_cache`.
import { buildId, buildStartedAt, emptyShell } from "./build.js";
import { readBuildData, writeBuildData } from "./build-data.js";
import { type Cache, digest, type Durations, type Found, isBuilding, type Lifetime } from "./cache.js";
import { type Claim, now } from "./claims.js";
import { isImplicitTag } from "./paths.js";
import { isPrerendered, readPrerendered } from "./prerendered.js";

// Next.js exports none of these types. They name the fields in use, and a test compares them with its own.
export interface RequestContext {
  serverDistDir?: string;
  _requestHeaders?: Record<string, unknown>;
}

interface Context {
  kind?: string;
  fetchCache?: boolean;
  isFallback?: boolean;
  tags?: string[];
  softTags?: string[];
  revalidate?: number | false;
  cacheControl?: { revalidate: number | false; expire: number | undefined };
}

export interface Value {
  kind: string;
  revalidate?: number;
  headers?: Record<string, unknown>;
  pageData?: unknown;
}

interface Entry<V> extends Pick<Context, "cacheControl"> {
  value: V | null;
  lastModified: number;
  /** The value is the one that the build prerendered. */
  isBuilt?: boolean;
}

/** After a failed render, Next.js stores the value that it was given again. That replaces nothing. */
const builtValues = new WeakSet<Value>();

function lifetimeOf(value: Value | null, context: Context): Lifetime {
  if (context.fetchCache) return { tags: context.tags ?? [], revalidate: value?.revalidate };
  const header = value?.headers?.["x-next-cache-tags"];
  return { tags: typeof header === "string" ? header.split(",") : [], ...context.cacheControl };
}

/** Next.js makes several for each request, and one for all images. */
export class IncrementalHandler<V extends Value = Value> {
  /** Loads of one key cannot be told apart, so they all use the claim of the first. */
  private readonly loads = new Map<string, { claim: Claim; count: number }>();
  /** The request comes from `res.revalidate()`. Next.js checks the secret before it renders. */
  private readonly isOnDemand: boolean;
  private readonly serverDir: string;
  private readonly missesAtStart: number;
  private hasHitPage = false;

  constructor(private readonly cache: Cache, private readonly request: RequestContext) {
    this.isOnDemand = request._requestHeaders?.["x-prerender-revalidate"] !== undefined;
    this.serverDir = request.serverDistDir ?? ".next/server";
    this.missesAtStart = cache.pageMisses.count;
  }

  async get(cacheKey: string, context: Context): Promise<Entry<V> | null> {
    if (isBuilding()) return context.kind === "FETCH" ? readBuildData(this.serverDir, cacheKey) : null;
    const shell = context.kind === "APP_PAGE" && context.isFallback && emptyShell(this.serverDir, cacheKey);
    if (shell) return { value: shell as V, lastModified: now() };
    const key = this.keyOf(cacheKey, context);
    const isData = context.kind === "FETCH";
    const freshSince = ({ value, cacheControl }: Entry<V>) =>
      now() - (context.revalidate || value?.revalidate || cacheControl?.revalidate || Infinity) * 1000;
    const isDue = (entry: Entry<V>) => (this.isOnDemand && !isData) || entry.lastModified < freshSince(entry);
    const implicitTags = isData ? (context.softTags ?? []) : undefined;
    const startedAt = now();
    const found = await this.cache.read(key, { implicitTags, isDue });
    const hasFiles = !isData && !context.isFallback && isPrerendered(this.serverDir, cacheKey);
    const { entry, claim } = hasFiles ? await this.orPrerendered(found, cacheKey, context) : found;
    if (entry?.isBuilt && entry.value) builtValues.add(entry.value);
    if (context.kind === "APP_PAGE") {
      if (claim) this.cache.pageMisses.add(key, claim);
      else this.hasHitPage = true;
    }
    if (!claim || context.kind === "IMAGE") return entry ?? null;
    const load = this.loads.get(key) ?? { claim, count: 0 };
    this.loads.set(key, { ...load, count: load.count + 1 });
    if (!entry) return null;
    // Data is stale for all readers, or a page made from it would be stored as fresh.
    if (isData) return { ...entry, lastModified: Math.min(entry.lastModified, freshSince(entry) - 1) };
    if (this.isOnDemand) return entry;
    // Next.js renders nothing for a prefetch. An older claim is that of another request.
    const headers = this.request._requestHeaders ?? {};
    const isPrefetch = headers.purpose === "prefetch" || headers["next-router-prefetch"] === "1";
    if (isPrefetch && claim.at >= startedAt) await this.cache.release(key, claim);
    // Next.js tells a stale page by its age. Only the holder of the lease is to render it.
    const cacheControl = { revalidate: 1, expire: entry.cacheControl?.expire };
    return { ...entry, cacheControl, lastModified: claim.lease ? now() - 1001 : now() };
  }

  async set(cacheKey: string, value: V | null, context: Context): Promise<void> {
    if (isBuilding()) {
      if (context.fetchCache) writeBuildData(this.serverDir, cacheKey, { value, lastModified: now() });
      return;
    }
    const key = this.keyOf(cacheKey, context);
    const load = this.loads.get(key);
    if (load && --load.count === 0) this.loads.delete(key);
    // Nothing invalidates an image, so its claim need not precede its load.
    const isImage = context.kind === "IMAGE";
    let claim = isImage ? (await this.cache.read(key, { isDue: () => true })).claim : load?.claim;
    if (!this.hasHitPage) claim ??= this.cache.pageMisses.firstSince(this.missesAtStart, key);
    const isBuilt = value !== null && builtValues.has(value);
    if (!isBuilt && isPrerendered(this.serverDir, cacheKey)) await this.cache.retire(key);
    // Props reach the browser as JSON, and a structured clone would lose their `toJSON`.
    if (value?.pageData) value = { ...value, pageData: JSON.parse(JSON.stringify(value.pageData)) };
    const entry: Entry<V> = { value, lastModified: now(), cacheControl: context.cacheControl, isBuilt };
    if (claim && (await this.cache.fill(key, claim, entry, lifetimeOf(value, context)))) return;
    if (this.isOnDemand) await this.cache.invalidatePage(key);
    else if (!claim) await this.cache.remove(key);
  }

  revalidateTag(tags: string | string[], durations?: Durations): Promise<void> {
    return this.cache.invalidate([tags].flat(), durations);
  }

  resetRequestCache(): void {
    // No entries are kept in the process.
  }

  /** Answers a miss from the build's files, unless they are outdated. */
  private async orPrerendered(found: Found<Entry<V>>, cacheKey: string, context: Context) {
    const key = this.keyOf(cacheKey, context);
    if (found.entry && !found.entry.isBuilt) this.cache.outdated.remember(key);
    if (found.entry || !found.claim || !context.kind || this.cache.outdated.isKnown(key)) return found;
    const built = await readPrerendered(this.serverDir, cacheKey, context.kind);
    if (!built) return found;
    const entry: Entry<V> = { ...built, value: built.value as Value as V, isBuilt: true };
    const age = (now() - built.lastModified) / 1000;
    const revalidate = (built.cacheControl.revalidate || Infinity) - age;
    const expire = (built.cacheControl.expire ?? Infinity) - age;
    if (expire <= 0) return found;
    const isDue = this.isOnDemand || revalidate <= 0;
    const { tags } = lifetimeOf(built.value, context);
    // The lease was taken first, so an invalidation is either on record by now or refuses the fill.
    const standing = await this.cache.standing(key, tags, buildStartedAt(this.serverDir));
    // In an outage nothing could replace a stale page, so it is rendered.
    if (!standing) return !isDue && tags.every(isImplicitTag) ? { entry } : found;
    if (standing === "outdated") return found;
    if (standing === "doubtful" || isDue) return { entry, claim: found.claim };
    await this.cache.fill(key, found.claim, entry, { tags, revalidate, expire });
    return { entry };
  }

  private keyOf(cacheKey: string, { kind, fetchCache, tags = [] }: Context): string {
    if (kind === "IMAGE") return `image:${cacheKey}`;
    // Next.js's key leaves the tags out, but an entry must carry those of each of its readers.
    if (kind === "FETCH" || fetchCache) return `data:${digest(JSON.stringify([cacheKey, tags.toSorted()]))}`;
    return `page:${buildId(this.serverDir)}:${cacheKey}`;
  }
}
