// Shares `fetch` and `unstable_cache` data between the workers of one `next build`, which has no server.
// The files are in the build's output, which Next.js clears before the next build.
import { existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { threadId } from "node:worker_threads";
import { buildStartedAt } from "./build.js";
import { digest } from "./cache.js";
import { now } from "./claims.js";

/** How long a page waits for the load of another. Next.js does not report one that failed. */
const MAX_WAIT_MS = 5000;
const POLL_MS = 25;

function fileOf(serverDir: string, cacheKey: string): string {
  const directory = join(serverDir, "../hypercache", String(buildStartedAt(serverDir)));
  mkdirSync(directory, { recursive: true });
  return join(directory, digest(cacheKey));
}

/** Returns false if the file exists. */
function create(file: string): boolean {
  try {
    writeFileSync(file, "", { flag: "wx" });
    return true;
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== "EEXIST") throw error;
    return false;
  }
}

/** Returns null to a caller that is to load the entry. */
export async function readBuildData<Entry>(serverDir: string, cacheKey: string): Promise<Entry | null> {
  const file = fileOf(serverDir, cacheKey);
  const deadline = now() + MAX_WAIT_MS;
  while (!existsSync(file)) {
    if (now() >= deadline) create(`${file}.overdue`);
    if (create(`${file}.loading`) || existsSync(`${file}.overdue`)) return null;
    await sleep(POLL_MS);
  }
  return JSON.parse(readFileSync(file, "utf8")) as Entry;
}

export function writeBuildData(serverDir: string, cacheKey: string, entry: unknown): void {
  const file = fileOf(serverDir, cacheKey);
  const partial = `${file}.${process.pid}.${threadId}`;
  writeFileSync(partial, JSON.stringify(entry));
  renameSync(partial, file);
}
