// The key browser: shows the keys that a search finds, and invalidates them.

import { equal, show, textOf } from "./bytes.js";
import { confirm, line } from "./dialog.js";
import { button, empty, fill, form, h, note, notify, paged, toolbar } from "./dom.js";
import { preview } from "./format.js";
import { createKey, showKey, typeBadge } from "./key.js";
import { filterOf, namesKey, scan } from "./search.js";
import { tree } from "./tree.js";

/** @typedef {import("./api.js").Store} Store */
/** @typedef {import("./search.js").Filter} Filter */
/**
 * @typedef {object} Search
 * @property {Store} store
 * @property {Filter} filter
 * @property {boolean} isTree
 * @property {AbortSignal} ended Fires when another search or view takes its place.
 * @property {HTMLElement} status Shows its progress.
 * @property {import("./tree.js").List} list
 */

/** The keys that fill a page of the list, and of the tree. */
const PAGE_KEYS = 100;
const TREE_KEYS = 10000;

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
      for (const other of document.querySelectorAll(".keys [aria-current]")) other.ariaCurrent = null;
      row.ariaCurrent = "true";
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
 * The button that deletes what a filter finds. No command does that for a pattern, or a tag with a prefix.
 * @param {Store} store @param {Filter} filter @param {() => Promise<void>} done
 */
function invalidation(store, { text: prefix, isPattern, tag }, done) {
  if (isPattern || !prefix.length === !tag.length) return [];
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

/** One page of results. A key of exactly that name is shown at once. @param {Search} search @param {string} cursor */
async function page({ store, filter, isTree, ended, status, list }, cursor) {
  const exact = cursor === "0" && (await namesKey(store, filter)) ? [filter.text] : [];
  const [stop, progress] = [new AbortController(), note("Searching…")];
  const stopButton = button("Stop", () => stop.abort());
  status.replaceChildren(...(exact.length ? [await list(exact)] : []), toolbar(progress, stopButton));
  const { names, next } = await scan(store, filter, cursor, {
    wanted: isTree ? TREE_KEYS : PAGE_KEYS,
    signal: AbortSignal.any([ended, stop.signal]),
    report(searched, found) {
      progress.textContent = `Searched up to ${searched.toLocaleString("en")} keys, found ${found}…`;
    },
  }).finally(() => status.replaceChildren());
  const all = [...exact, ...names.filter((name) => !exact.some((it) => equal(it, name)))];
  if (!all.length) return { content: [empty(next ? "None so far. Next searches further." : "No keys found.")], next };
  if (!isTree) return { content: [await list(all)], next };
  const isPart = next || cursor !== "0";
  const scope = isPart ? [note(`The tree has the ${all.length.toLocaleString("en")} keys of this page.`)] : [];
  return { content: [h("div", { class: "tree" }, await tree(all, list)), ...scope], next };
}

/** @param {import("./main.js").Context} context */
export async function keysView({ store, left }) {
  const prefix = line("Prefix or pattern", { name: "Prefix", placeholder: "any" });
  const tag = line("Tag", { placeholder: "any" });
  const hint = empty("Choose a key to see its value.");
  const [results, pane] = [
    h("div", { class: "stack", id: "results" }),
    h("section", { class: "card stack", id: "key" }, hint),
  ];
  let [running, isTree] = [new AbortController(), false];
  const list = (/** @type {Uint8Array[]} */ names) => keyList(store, names, pane);
  const search = () => fill(results, find());
  /** @returns {Promise<Node[]>} */
  async function find() {
    running.abort();
    running = new AbortController();
    const filter = filterOf(prefix.input.value, tag.input.value);
    const [ended, status] = [AbortSignal.any([left, running.signal]), h("div", { class: "stack" })];
    results.replaceChildren(status);
    const pages = await paged(["0"], (cursor) => page({ store, filter, isTree, ended, status, list }, cursor));
    const invalidated = () => fill(pane, Promise.resolve([hint])).then(search);
    return [status, pages, ...invalidation(store, filter, invalidated)];
  }
  async function create() {
    const name = await createKey(store);
    if (name) await Promise.all([showKey(pane, store, name, search), search()]);
  }
  const layout = button("Show tree", () => {
    isTree = !isTree;
    layout.textContent = isTree ? "Show list" : "Show tree";
    search();
  });
  search();
  const head = toolbar(h("h2", {}, "Keys"), layout, button("New key", create, "primary"));
  const filters = form("toolbar fields", search, prefix.element, tag.element, h("button", {}, "Find"));
  return [h("div", { class: "split" }, h("section", { class: "card stack" }, head, filters, results), pane)];
}
