// One key: its TTL, tags and value, and the dialog that creates one.

import { asBytes, asList, checked } from "./api.js";
import { read, show, split, textOf } from "./bytes.js";
import { COLLECTIONS, collectionView } from "./collections.js";
import { area, ask, choice, confirm, line, seconds } from "./dialog.js";
import { button, empty, facts, fill, h, notify, toolbar } from "./dom.js";
import { duration, preview, size, typeName } from "./format.js";
import { filterView, jsonView, stringView } from "./values.js";

/** @typedef {import("./api.js").Store} Store */
/** @typedef {import("./dom.js").Child} Child */
/**
 * @typedef {object} Key
 * @property {Store} store
 * @property {Uint8Array} name
 * @property {string[]} trail The pages of its value that the user has turned.
 * @property {() => Promise<void>} changed Shows it anew.
 */
/**
 * @typedef {Pick<import("./collections.js").Collection, "fields" | "add">
 *   & {view: (key: Key) => Promise<Child[]>}} Type
 */

/** @param {string} name @returns {Type} */
const collection = (name) => ({
  ...COLLECTIONS[name],
  view: (key) => collectionView(key, COLLECTIONS[name]),
});
const capacity = () => line("Capacity", { value: "1000" });
const tagsField = () => line("Tags", { placeholder: "separated by spaces" });

/** @type {Record<string, Type>} */
const TYPES = {
  string: {
    fields: () => [area("Value")],
    add: (name, [value]) => ["SET", name, value, "NX"],
    view: stringView,
  },
  ...Object.fromEntries(Object.keys(COLLECTIONS).map((name) => [name, collection(name)])),
  "ReJSON-RL": {
    fields: () => [area("Value")],
    add: (name, [value]) => ["JSON.SET", name, "$", value, "NX"],
    view: jsonView,
  },
  "MBbloom--": {
    fields: () => [line("Error rate", { value: "0.01" }), capacity()],
    add: (name, values) => ["BF.RESERVE", name, ...values],
    view: (key) => filterView(key, "BF"),
  },
  MBbloomCF: {
    fields: () => [capacity()],
    add: (name, values) => ["CF.RESERVE", name, ...values],
    view: (key) => filterView(key, "CF"),
  },
};

/** @param {string} type */
export const typeBadge = (type) => h("span", { class: "type", "data-type": type }, typeName(type));

/** Asks for a new key, and gives its name if it was created. @param {Store} store */
export async function createKey(store) {
  const [key, ttl, tags] = [line("Key", { required: "" }), seconds("TTL in seconds"), tagsField()];
  const type = choice("Type", Object.keys(TYPES), typeName);
  let fields = TYPES.string.fields();
  const own = h("div", { class: "stack" }, ...fields.map((it) => it.element));
  type.input.addEventListener("change", () => {
    fields = TYPES[type.input.value].fields();
    own.replaceChildren(...fields.map((it) => it.element));
  });
  const content = [
    key.element,
    type.element,
    own,
    h("div", { class: "toolbar fields" }, ttl.element, tags.element),
  ];
  const isCreated = await ask(`New key in ${store.name}`, content, "Create", async () => {
    const [name, words] = [read(key.input.value), split(tags.input.value)];
    const commands = [
      TYPES[type.input.value].add(
        name,
        fields.map((it) => it.bytes()),
      ),
    ];
    if (ttl.input.value) commands.push(["EXPIRE", name, ttl.input.value]);
    if (words.length) commands.push(["TAG.ADD", name, ...words]);
    await store.transactionIf(["EXISTS", name, 0], "This key exists already.", ...commands);
  });
  return isCreated ? read(key.input.value) : null;
}

/** @param {Key} key @param {number} ttl */
function ttlView({ store, name, changed }, ttl) {
  async function change() {
    const { element, input } = seconds("TTL in seconds", ttl > 0 ? String(ttl) : "");
    const save = () => (input.value ? store.call("EXPIRE", name, input.value) : store.call("PERSIST", name));
    if (await ask("Time to live", [element], "Save", save)) await changed();
  }
  return h("span", { class: "chips" }, ttl < 0 ? "none" : duration(ttl), button("Change", change, "quiet"));
}

/** @param {Key} key @param {Uint8Array[]} tags */
function tagsView({ store, name, changed }, tags) {
  const chips = tags.map((tag) => {
    const remove = button("×", () => store.call("TAG.REMOVE", name, tag).then(changed), "quiet");
    remove.ariaLabel = `Remove the tag ${show(tag)}`;
    return h("span", { class: "chip" }, preview(tag), remove);
  });
  async function add() {
    const { element, input } = tagsField();
    input.required = true;
    if (await ask("Add tags", [element], "Add", () => store.call("TAG.ADD", name, ...split(input.value))))
      await changed();
  }
  return h("span", { class: "chips" }, ...chips, button("Add tags", add, "quiet"));
}

/**
 * Shows a key in `pane`.
 * @param {HTMLElement} pane @param {Store} store @param {Uint8Array} name @param {() => void} isGone
 */
export function showKey(pane, store, name, isGone) {
  const refresh = () => fill(pane, load());
  /** @type {Key} */
  const key = { store, name, trail: ["0"], changed: () => refresh().then(() => notify("Saved.")) };
  async function remove() {
    const consequence = `It is deleted from ${store.name}. This cannot be undone.`;
    if (await confirm("Delete key", preview(name), consequence, () => store.call("DEL", name)))
      await refresh();
  }
  /** @returns {Promise<Child[]>} */
  async function load() {
    const asked = [["TYPE"], ["TTL"], ["MEMORY", "USAGE"], ["OBJECT", "CONTENTTYPE"], ["TAG.LIST"]];
    const [reply, ttl, bytes, contentType, tags] = await store.send(
      "pipeline",
      asked.map((it) => [...it, name]),
    );
    const type = textOf(checked(reply));
    if (type === "none") {
      isGone();
      return [empty("This key does not exist any more.")];
    }
    /** What the user may not ask for is left out. @type {[string, Child][]} */
    const known = [];
    if (typeof ttl === "bigint") known.push(["TTL", ttlView(key, Number(ttl))]);
    if (typeof bytes === "bigint") known.push(["Memory", size(bytes)]);
    if (contentType instanceof Uint8Array) known.push(["Content type", show(contentType)]);
    if (!(tags instanceof Error)) known.push(["Tags", tagsView(key, asList(tags).map(asBytes))]);
    const title = h("h2", {}, typeBadge(type), h("span", { class: "data" }, show(name)));
    const value = h("div", { class: "stack" });
    await fill(
      value,
      TYPES[type]?.view(key) ?? Promise.resolve([empty("Use the command line for this type.")]),
    );
    return [
      toolbar(title, button("Refresh", refresh), button("Delete", remove, "danger")),
      facts(known),
      value,
    ];
  }
  return refresh();
}
