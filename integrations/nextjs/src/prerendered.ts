// Reads the pages and route handlers' responses that `next build` prerendered. Next.js leaves that to the
// handler, and some of them cannot be rendered again, because they need what only the build had.
import { readFileSync } from "node:fs";
import { readFile, stat } from "node:fs/promises";
import { join } from "node:path";

interface Route {
  initialRevalidateSeconds: number | false;
  initialExpireSeconds?: number;
}

interface Meta {
  headers?: Record<string, unknown>;
  status?: number;
  postponed?: string;
  segmentPaths?: string[];
  routeCache?: { key: string; isFallback: boolean };
}

const manifests = new Map<string, Map<string, Route>>();

/** A key ends in the name of its files, which is the path, except that `/` is `/index`. */
const nameOf = (cacheKey: string) => /^\/route-cache\/.*?\/\$(\/.*)/.exec(cacheKey)?.[1];

function routesOf(serverDir: string): Map<string, Route> {
  const known = manifests.get(serverDir);
  if (known) return known;
  const text = readFileSync(join(serverDir, "../prerender-manifest.json"), "utf8");
  const routes = new Map(Object.entries((JSON.parse(text) as { routes: Record<string, Route> }).routes));
  manifests.set(serverDir, routes);
  return routes;
}

function routeOf(serverDir: string, cacheKey: string): Route | undefined {
  const name = nameOf(cacheKey);
  return name ? routesOf(serverDir).get(name.replace(/^\/index(\/|$)/, "/")) : undefined;
}

export const isPrerendered = (serverDir: string, cacheKey: string): boolean =>
  routeOf(serverDir, cacheKey) !== undefined;

async function readContent(file: string, kind: string, { postponed, segmentPaths = [] }: Meta) {
  if (kind === "APP_ROUTE") return { body: await readFile(`${file}.body`) };
  const html = await readFile(`${file}.html`, "utf8");
  if (kind === "PAGES") return { html, pageData: JSON.parse(await readFile(`${file}.json`, "utf8")) };
  const segmentData = new Map<string, Buffer>();
  for (const path of segmentPaths) {
    segmentData.set(path, await readFile(`${file}.segments${path}.segment.rsc`));
  }
  return { html, postponed, segmentData, rscData: postponed ? undefined : await readFile(`${file}.rsc`) };
}

export async function readPrerendered(serverDir: string, cacheKey: string, kind: string) {
  const route = routeOf(serverDir, cacheKey);
  if (!route) return undefined;
  const file = join(serverDir, kind === "PAGES" ? "pages" : "app") + nameOf(cacheKey);
  try {
    const meta = JSON.parse(await readFile(`${file}.meta`, "utf8")) as Meta;
    // Two routes can match one path.
    if (meta.routeCache?.key !== cacheKey || meta.routeCache.isFallback) return undefined;
    return {
      value: { kind, headers: meta.headers, status: meta.status, ...(await readContent(file, kind, meta)) },
      lastModified: (await stat(`${file}.meta`)).mtimeMs,
      cacheControl: { revalidate: route.initialRevalidateSeconds, expire: route.initialExpireSeconds },
    };
  } catch (error) {
    // The manifest also lists pages that were `notFound`, and have no files.
    if ((error as NodeJS.ErrnoException).code === "ENOENT") return undefined;
    throw error;
  }
}
