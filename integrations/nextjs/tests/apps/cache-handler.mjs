import { createCacheHandler } from "hypercache-nextjs";

const timeoutMs = Number(process.env.TIMEOUT_MS ?? 60_000);

export default createCacheHandler({ timeoutMs, discover: process.env.DISCOVER === "yes" });
