// The key browser: finds keys by prefix and tag, and invalidates them.

import { asBytes, asList } from "./api.js";
import { base64, patternOf, read, show, textOf } from "./bytes.js";
import { confirm, line } from "./dialog.js";
import { button, empty, fill, form, h, notify, paged, toolbar } from "./dom.js";
import { preview } from "./format.js";
import { createKey, showKey, typeBadge } from "./key.js";

/** @typedef {import("./api.js").Store} Store */
/** @typedef {{prefix: Uint8Array, tag: Uint8Array}} Filter */

const PAGE_KEYS = 100;
/** The calls of one page, and the keys that one may look at, so that a rare prefix causes no endless scan. */
const SCANS_MAX = 50;
const SCAN_KEYS_MAX = 2000;
const ORDER = new Intl.Collator("en", { numeric: true });

/** @param {Store} store @param {Filter} filter @param {string} cursor */
async function scan(store, { prefix, tag }, cursor) {
  /** A scan may return a key twice. @type {Map<string, Uint8Array>} */
  const found = new Map();
  for (let calls = 0; calls < SCANS_MAX && found.size < PAGE_KEYS; calls += 1) {
    const options = [
      cursor,
      "MATCH",
      patternOf(prefix),
      "COUNT",
      Math.min(SCAN_KEYS_MAX, PAGE_KEYS * 2 ** calls),
    ];
    const [next, keys] = asList(await store.call(...(tag.length ? ["TAG.KEYS", tag] : ["SCAN"]), ...options));
    for (const key of asList(keys).map(asBytes)) found.set(base64(key), key);
    cursor = textOf(next);
    if (cursor === "0") break;
  }
  const names = [...found.values()].sort((a, b) => ORDER.compare(textOf(a), textOf(b)));
  return { names, next: cursor === "0" ? null : cursor };
}

/** The list is one stop of the Tab key; arrows move within it. @param {HTMLElement} list */
function useArrows(list) {
  const rows = () => [...list.querySelectorAll("button")];
  const enter = (/** @type {unknown} */ at) => rows().forEach((row) => (row.tabIndex = row === at ? 0 : -1));
  enter(rows()[0]);
  list.addEventListener("focusin", (event) => enter(event.target));
  list.addEventListener("keydown", (event) => {
    const at = rows().findIndex((row) => row === event.target);
    const to = { ArrowDown: at + 1, ArrowUp: at - 1, Home: 0, End: rows().length - 1 }[event.key];
    if (to === undefined) return;
    event.preventDefault();
    rows()[to]?.focus();
  });
}

/** @param {Store} store @param {Uint8Array[]} names @param {HTMLElement} pane */
async function keyList(store, names, pane) {
  const types = await store.send(
    "pipeline",
    names.map((name) => ["TYPE", name]),
  );
  const list = h("ul", { class: "keys", "aria-label": "Keys" });
  names.forEach((name, at) => {
    const row = button(h("span", { class: "data" }, preview(name)), async () => {
      for (const other of list.querySelectorAll("button")) other.ariaCurrent = other === row ? "true" : null;
      await showKey(pane, store, name, () => row.classList.add("gone"));
      pane.scrollIntoView({ block: "nearest" });
    });
    row.append(typeBadge(types[at] instanceof Error ? "no access" : textOf(types[at])));
    list.append(h("li", {}, row));
  });
  useArrows(list);
  return list;
}

/**
 * The button that deletes what a filter finds. No command does that for a tag and a prefix together.
 * @param {Store} store @param {Filter} filter @param {() => Promise<void>} done
 */
function invalidation(store, { prefix, tag }, done) {
  if (!prefix.length === !tag.length) return [];
  const [what, words] = tag.length
    ? ["tag", ["TAG.INVALIDATE", tag, "STALE", 0]]
    : ["prefix", ["DELPREFIX", prefix]];
  const consequence = `Every key of ${store.name} with this ${what} is deleted. This cannot be undone.`;
  async function invalidate() {
    const subject = show(tag.length ? tag : prefix);
    if (!(await confirm(`Invalidate ${what}`, subject, consequence, () => store.call(...words)))) return;
    notify("Invalidated.");
    await done();
  }
  return [button(`Invalidate this ${what}`, invalidate, "danger")];
}

/** @param {import("./main.js").Context} context */
export async function keysView({ store }) {
  const [prefix, tag] = [line("Prefix", { placeholder: "any" }), line("Tag", { placeholder: "any" })];
  const hint = empty("Choose a key to see its value.");
  const [results, pane] = [
    h("div", { class: "stack" }),
    h("section", { class: "card stack", id: "key" }, hint),
  ];
  const search = () => fill(results, find());
  /** @returns {Promise<Node[]>} */
  async function find() {
    const filter = { prefix: read(prefix.input.value), tag: read(tag.input.value) };
    const pages = await paged(["0"], async (cursor) => {
      const { names, next } = await scan(store, filter, cursor);
      const none = empty(next ? "None so far. Next searches further." : "No keys found.");
      return { content: [names.length ? await keyList(store, names, pane) : none], next };
    });
    return [pages, ...invalidation(store, filter, () => fill(pane, Promise.resolve([hint])).then(search))];
  }
  async function create() {
    const name = await createKey(store);
    if (name) await Promise.all([showKey(pane, store, name, search), search()]);
  }
  search();
  const head = toolbar(h("h2", {}, "Keys"), button("New key", create, "primary"));
  const filters = form("toolbar fields", search, prefix.element, tag.element, h("button", {}, "Find"));
  return [h("div", { class: "split" }, h("section", { class: "card stack" }, head, filters, results), pane)];
}
