import { createUseCacheHandler } from "hypercache-nextjs";

export default createUseCacheHandler({ timeoutMs: 60_000, discover: process.env.DISCOVER === "yes" });
