// What the handler reads from the output of `next build`, once in each process.
import { readFileSync, statSync } from "node:fs";
import { join } from "node:path";

const ids = new Map<string, string>();
const shells = new Map<string, ReturnType<typeof readEmptyShell>>();

export function buildId(serverDir: string): string {
  const id = ids.get(serverDir) ?? readFileSync(join(serverDir, "../BUILD_ID"), "utf8").trim();
  ids.set(serverDir, id);
  // All builds that have a `deploymentId` have the same build id.
  return `${id}:${process.env.NEXT_DEPLOYMENT_ID ?? ""}`;
}

/** In milliseconds. Next.js writes this file before it runs any of the application's code. */
export const buildStartedAt = (serverDir: string): number =>
  statSync(join(serverDir, "../package.json")).mtimeMs;

/**
 * The fallback shell of a route, if it is empty because the page awaits its params outside `<Suspense>`.
 * Only the build may render such a shell: after a miss, Next.js would answer 500.
 */
export function emptyShell(serverDir: string, cacheKey: string): { kind: string } | undefined {
  const file = join(serverDir, "app", cacheKey.replace(/^.*?\/\$\//, ""));
  if (!shells.has(file)) shells.set(file, readEmptyShell(file));
  return shells.get(file);
}

/** Leaves out all that holds data of the build, so that no invalidation concerns the shell. */
function readEmptyShell(file: string) {
  if (statSync(`${file}.html`, { throwIfNoEntry: false })?.size !== 0) return undefined;
  const meta = JSON.parse(readFileSync(`${file}.meta`, "utf8")) as { status?: number; postponed?: string };
  if (!meta.postponed) return undefined;
  // The format is `LENGTH:STATE`, and then the cached data or `null`.
  const state = meta.postponed.slice(0, meta.postponed.indexOf(":") + 1 + parseInt(meta.postponed));
  const postponed = `${state}null`;
  return { kind: "APP_PAGE", html: "", status: meta.status, postponed, segmentData: new Map() };
}
