// Shows names of keys as a tree, with a level for each colon.

import { base64 } from "./bytes.js";
import { fill, h, paged } from "./dom.js";
import { preview } from "./format.js";

/** @typedef {(names: Uint8Array[]) => Promise<HTMLElement>} List Shows keys. */
/** @typedef {{prefix: Uint8Array, names: Uint8Array[]}} Branch */

const COLON = 58;
/** Branches and keys that one level shows at a time. */
const ROWS_MAX = 100;

/**
 * @param {Uint8Array[]} names @param {List} list @param {number} [from] The length of their common prefix.
 * @returns {Promise<HTMLElement>}
 */
export function tree(names, list, from = 0) {
  /** @type {Map<string, Branch>} */
  const branches = new Map();
  const leaves = names.filter((name) => !name.includes(COLON, from));
  for (const name of names) {
    const prefix = name.subarray(0, name.indexOf(COLON, from) + 1);
    if (!prefix.length) continue;
    const id = base64(prefix);
    if (!branches.has(id)) branches.set(id, { prefix, names: [] });
    branches.get(id)?.names.push(name);
  }
  return paged([0], async (start) => {
    const end = start + ROWS_MAX;
    const folders = [...branches.values()].slice(start, end).map((it) => folder(it, list, from));
    const keys = leaves.slice(Math.max(0, start - branches.size), Math.max(0, end - branches.size));
    const content = keys.length ? [...folders, await list(keys)] : folders;
    return { content, next: end < branches.size + leaves.length ? end : null };
  });
}

/** Its content is built when it is first opened. @param {Branch} branch @param {List} list @param {number} from */
function folder({ prefix, names }, list, from) {
  const label = h("span", { class: "data" }, preview(prefix.subarray(from)));
  const count = h("span", { class: "type" }, names.length.toLocaleString("en"));
  const content = h("div");
  const element = h("details", {}, h("summary", {}, label, " ", count), content);
  const load = () => fill(content, Promise.all([tree(names, list, prefix.length)]));
  element.addEventListener("toggle", load, { once: true });
  return element;
}
