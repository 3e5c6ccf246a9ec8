// Strings, JSON documents and filters.

import { asBytes, asList, asRecord } from "./api.js";
import { concat, equal, read, textOf } from "./bytes.js";
import { area, line } from "./dialog.js";
import { button, facts, fill, form, h, note, notify, paged, table, toolbar } from "./dom.js";
import { count, size, start } from "./format.js";

/** @typedef {import("./key.js").Key} Key */
/** @typedef {import("./dom.js").Child} Child */

/** Most bytes that are edited at once. */
const PAGE_BYTES = 64 * 1024;
const PAGE_CHILDREN = 50;
const CHANGED = "Another client has changed this value. Refresh, and try again.";

/** @param {Uint8Array} value @param {string} about @param {(edited: Uint8Array) => Promise<void>} save */
function editor(value, about, save) {
  const field = area("Value", value, 16);
  return [
    field.element,
    toolbar(
      note(about),
      button("Save", () => save(field.bytes()), "primary"),
    ),
  ];
}

/**
 * Replaces a part of a string. SET would drop the attributes, so they are read and given again.
 * @param {Key} key @param {number} offset @param {Uint8Array} shown @param {Uint8Array} edited
 * @param {number} length Of the whole string, when it was shown.
 */
async function splice({ store, name }, offset, shown, edited, length) {
  const [value, list, type] = await store.transaction(
    ["GET", name],
    ["TAG.LIST", name],
    ["OBJECT", "CONTENTTYPE", name],
  );
  const [old, tags, end] = [asBytes(value), asList(list).map(asBytes), offset + shown.length];
  if (old.length !== length || !equal(old.subarray(offset, end), shown)) throw new Error(CHANGED);
  const words = [
    "SET",
    name,
    concat([old.subarray(0, offset), edited, old.subarray(end)]),
    "IFEQ",
    old,
    "KEEPTTL",
  ];
  if (tags.length) words.push("TAGS", String(tags.length), ...tags);
  if (type) words.push("CONTENTTYPE", asBytes(type));
  if (!(await store.call(...words))) throw new Error(CHANGED);
}

/** @param {Key} key */
export async function stringView(key) {
  const { store, name } = key;
  const pages = await paged(key.trail, async (cursor) => {
    const offset = Number(cursor);
    const [part, total] = await store.transaction(
      ["GETRANGE", name, offset, offset + PAGE_BYTES],
      ["STRLEN", name],
    );
    const [shown, length] = [start(asBytes(part), PAGE_BYTES), Number(total)];
    const end = offset + shown.length;
    const range = shown.length < length ? `Bytes ${count(offset + 1)} to ${count(end)} of ` : "";
    const content = editor(shown, range + size(length), async (edited) => {
      await splice(key, offset, shown, edited, length);
      await key.changed();
    });
    return { content, next: end < length ? String(end) : null };
  });
  return [pages];
}

/**
 * Lists the children of an object or array that is too large to show.
 * @param {Key} key @param {string} path @param {boolean} isObject @param {(step: string) => unknown} open
 */
async function children({ store, name }, path, isObject, open) {
  const names = isObject ? asList(await store.call("JSON.OBJKEYS", name, path)) : null;
  const length = names?.length ?? Number(await store.call("JSON.ARRLEN", name, path));
  return paged([0], async (first) => {
    const end = Math.min(length, first + PAGE_CHILDREN);
    const rows = Array.from({ length: end - first }, (_, at) => {
      const step = `[${names ? JSON.stringify(textOf(names[first + at])) : first + at}]`;
      return [button(step, () => open(step), "quiet")];
    });
    return {
      content: [table({ "Too large to show at once: choose a part": "data" }, rows)],
      next: end < length ? end : null,
    };
  });
}

/** The text is never parsed here, so numbers keep all their digits. @param {Key} key */
export async function jsonView(key) {
  const { store, name } = key;
  const element = h("div", { class: "stack" });
  /** @param {string[]} steps @returns {Promise<Child[]>} */
  async function part(steps) {
    const path = steps.join("") || ".";
    const [type, bytes] = await store.transaction(
      ["JSON.TYPE", name, path],
      ["JSON.DEBUG", "MEMORY", name, path],
    );
    const up = button("Up", () => fill(element, part(steps.slice(0, -1))));
    const head = steps.length ? [toolbar(h("p", { class: "data" }, `$${path}`), up)] : [];
    if (Number(bytes) > PAGE_BYTES && ["object", "array"].includes(textOf(type))) {
      const open = (/** @type {string} */ step) => fill(element, part([...steps, step]));
      return [...head, await children(key, path, textOf(type) === "object", open)];
    }
    const get = ["JSON.GET", name, "INDENT", "  ", "NEWLINE", "\n", "SPACE", " ", path];
    const shown = asBytes(await store.call(...get));
    const content = editor(shown, `JSON ${textOf(type)}`, async (edited) => {
      await store.transactionIf([...get, shown], CHANGED, ["JSON.SET", name, path, edited]);
      notify("Saved.");
      await fill(element, part(steps));
    });
    return [...head, ...content];
  }
  await fill(element, part([]));
  return [element];
}

/** @param {Key} key @param {"BF" | "CF"} family */
export async function filterView({ store, name, changed }, family) {
  const [item, verdict] = [line("Item"), h("p", { role: "status" })];
  const run = (/** @type {string} */ verb) => store.call(`${family}.${verb}`, name, read(item.input.value));
  async function look() {
    verdict.textContent = (await run("EXISTS")) ? "Probably in the filter." : "Not in the filter.";
  }
  const change = (/** @type {string} */ verb) => async () => ((await run(verb)) ? changed() : look());
  const buttons = [h("button", {}, "Look up"), button("Add", change("ADD"))];
  if (family === "CF") buttons.push(button("Remove", change("DEL"), "danger"));
  const info = asRecord(await store.call(`${family}.INFO`, name));
  return [facts(Object.entries(info)), form("toolbar fields", look, item.element, ...buttons), verdict];
}
