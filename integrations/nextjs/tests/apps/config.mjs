import { resolve } from "node:path";

export default {
  cacheHandler: resolve("../cache-handler.mjs"),
  cacheHandlers: { default: resolve("../use-cache-handler.mjs") },
  turbopack: { root: resolve("../..") },
  experimental: { cpus: 2, turbopackMinify: false, turbopackSourceMaps: false },
};
