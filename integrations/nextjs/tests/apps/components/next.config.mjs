import config from "../config.mjs";

export default { ...config, cacheComponents: true, partialPrefetching: true };
