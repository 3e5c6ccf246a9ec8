// Finds keys by name, prefix, pattern and tag.

import { asBytes, asList } from "./api.js";
import { base64, equal, patternOf, read, textOf } from "./bytes.js";

/** @typedef {import("./api.js").Store} Store */
/** @typedef {{text: Uint8Array, isPattern: boolean, tag: Uint8Array}} Filter */

/** The keys that one call looks at. The number doubles while too few match. */
const SCAN_KEYS_MIN = 100;
const SCAN_KEYS_MAX = 10000;
/** The calls of one page, so that a forgotten tab causes no endless scan. */
const SCANS_MAX = 2000;
const ORDER = new Intl.Collator("en", { numeric: true });

/**
 * Only a star outside quotes makes a pattern: many names have `?` or brackets.
 * @param {string} text @param {string} tag @returns {Filter}
 */
export const filterOf = (text, tag) => ({
  text: read(text),
  isPattern: text.includes("*") && !/^".*"$/s.test(text),
  tag: read(tag),
});

/** Whether the filter's text is the name of a key that it finds. @param {Store} store @param {Filter} filter */
export async function namesKey(store, { text, tag }) {
  if (!text.length) return false;
  // A prefix need not be a name that the user may read, so an error only leaves the search to the scan.
  const [reply] = await store.send("pipeline", [[tag.length ? "TAG.LIST" : "TYPE", text]]);
  if (Array.isArray(reply)) return reply.some((it) => equal(asBytes(it), tag));
  return typeof reply === "string" && reply !== "none";
}

/**
 * Scans until it has the wanted number of keys, the store ends or the signal fires.
 * @param {Store} store @param {Filter} filter @param {string} cursor
 * @param {{wanted: number, signal: AbortSignal, report: (searched: number, found: number) => void}} options
 */
export async function scan(store, { text, isPattern, tag }, cursor, { wanted, signal, report }) {
  /** A scan may return a key twice. @type {Map<string, Uint8Array>} */
  const found = new Map();
  const [command, pattern] = [tag.length ? ["TAG.KEYS", tag] : ["SCAN"], isPattern ? text : patternOf(text)];
  for (let calls = 0, searched = 0; calls < SCANS_MAX && found.size < wanted; calls += 1) {
    const count = Math.min(SCAN_KEYS_MAX, SCAN_KEYS_MIN * 2 ** calls);
    const [next, keys] = asList(await store.call(...command, cursor, "MATCH", pattern, "COUNT", count));
    for (const key of asList(keys).map(asBytes)) found.set(base64(key), key);
    cursor = textOf(next);
    if (cursor === "0" || signal.aborted) break;
    searched += count;
    report(searched, found.size);
  }
  const names = [...found.values()].sort((a, b) => ORDER.compare(textOf(a), textOf(b)));
  return { names, next: cursor === "0" ? null : cursor };
}
