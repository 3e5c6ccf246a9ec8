import { cacheLife, cacheTag } from "next/cache";
import { load } from "../shared.js";

export async function cached(id) {
  "use cache";
  cacheTag(id);
  cacheLife("hours");
  return load(id);
}
