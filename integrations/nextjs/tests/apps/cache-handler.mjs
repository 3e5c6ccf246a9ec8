import { createCacheHandler } from "hypercache-nextjs";

export default createCacheHandler({ timeoutMs: 60_000, discover: process.env.DISCOVER === "yes" });
