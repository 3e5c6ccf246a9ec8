// Hashes, lists, sets, sorted sets and streams: a table of elements, one page at a time.
//
// An edit changes the key in place and never empties it, so its TTL and tags stay.

import { asBytes, asList, pairs } from "./api.js";
import { bytesOf, equal, join, split, textOf } from "./bytes.js";
import { area, ask, confirm, line } from "./dialog.js";
import { button, h, note, paged, table, toolbar } from "./dom.js";
import { count, preview } from "./format.js";

/** @typedef {import("./key.js").Key} Key */
/** @typedef {import("./dialog.js").Field} Field */
/** @typedef {Uint8Array[]} Row Its last cell is the one that can be edited. */
/**
 * @typedef {object} Collection
 * @property {Record<string, string>} columns
 * @property {string} length The command that counts the elements.
 * @property {(key: Key, cursor: string) => Promise<{rows: Row[], next: string | null}>} page
 * @property {() => Field[]} fields Those of a new element.
 * @property {(name: Uint8Array, values: Uint8Array[]) => import("./bytes.js").Word[]} add
 * @property {(key: Key, row: Row, value: Uint8Array) => Promise<unknown>} [edit]
 * @property {(key: Key, row: Row) => Promise<unknown>} remove
 */

const PAGE = 50;
const CHANGED = "Another client has changed this element. Refresh, and try again.";

/** @param {string} command @param {(flat: Uint8Array[]) => Row[]} rowsOf @returns {Collection["page"]} */
const scanned =
  (command, rowsOf) =>
  async ({ store, name }, cursor) => {
    const [next, flat] = asList(await store.call(command, name, cursor, "COUNT", PAGE));
    return { rows: rowsOf(asList(flat).map(asBytes)), next: textOf(next) === "0" ? null : textOf(next) };
  };

/** @param {Row[]} rows One more than a page, unless it is the last. @param {string} next */
const pageOf = (rows, next) => ({ rows: rows.slice(0, PAGE), next: rows.length > PAGE ? next : null });

/**
 * Changes an element unless it is no longer as shown: the indexes of a list shift when others push or pop.
 * @param {Key} key @param {string} read The command that gives the row's last cell for its first.
 * @param {Row} row @param {import("./bytes.js").Word[][]} commands
 */
const ifUnchanged = ({ store, name }, read, row, ...commands) =>
  store.transactionIf([read, name, ...row], CHANGED, ...commands);

/** @type {Record<string, Collection>} */
export const COLLECTIONS = {
  hash: {
    columns: { Field: "data", Value: "data" },
    length: "HLEN",
    page: scanned("HSCAN", pairs),
    fields: () => [area("Field", undefined, 1), area("Value")],
    add: (name, values) => ["HSETNX", name, ...values],
    edit: (key, row, value) =>
      ifUnchanged(key, "HGET", row, ["HSETEX", key.name, "KEEPTTL", "FIELDS", 1, row[0], value]),
    remove: ({ store, name }, [field]) => store.call("HDEL", name, field),
  },
  list: {
    columns: { Index: "number tight", Value: "data" },
    length: "LLEN",
    async page({ store, name }, cursor) {
      const first = Number(cursor);
      const values = asList(await store.call("LRANGE", name, first, first + PAGE));
      return pageOf(
        values.map((value, at) => [bytesOf(first + at), asBytes(value)]),
        String(first + PAGE),
      );
    },
    fields: () => [area("Value")],
    add: (name, values) => ["RPUSH", name, ...values],
    edit: (key, row, value) => ifUnchanged(key, "LINDEX", row, ["LSET", key.name, row[0], value]),
    remove(key, row) {
      // No command removes by index.
      const mark = crypto.getRandomValues(new Uint8Array(16));
      return ifUnchanged(key, "LINDEX", row, ["LSET", key.name, row[0], mark], ["LREM", key.name, 1, mark]);
    },
  },
  set: {
    columns: { Member: "data" },
    length: "SCARD",
    page: scanned("SSCAN", (flat) => flat.map((member) => [member])),
    fields: () => [area("Member")],
    add: (name, values) => ["SADD", name, ...values],
    async edit({ store, name }, [old], member) {
      if (equal(old, member)) return;
      const isMember = ["SISMEMBER", name, old, 1];
      await store.transactionIf(isMember, CHANGED, ["SADD", name, member], ["SREM", name, old]);
    },
    remove: ({ store, name }, [member]) => store.call("SREM", name, member),
  },
  zset: {
    columns: { Member: "data", Score: "number" },
    length: "ZCARD",
    async page({ store, name }, cursor) {
      const next = Number(cursor) + PAGE;
      const flat = asList(await store.call("ZRANGE", name, cursor, next, "WITHSCORES"));
      return pageOf(pairs(flat.map(asBytes)), String(next));
    },
    fields: () => [area("Member"), line("Score", { value: "0" })],
    add: (name, [member, score]) => ["ZADD", name, "NX", score, member],
    edit: (key, row, score) => ifUnchanged(key, "ZSCORE", row, ["ZADD", key.name, score, row[0]]),
    remove: ({ store, name }, [member]) => store.call("ZREM", name, member),
  },
  stream: {
    columns: { ID: "tight", "Fields and values": "data" },
    length: "XLEN",
    async page({ store, name }, cursor) {
      const entries = await store.call(
        "XREVRANGE",
        name,
        cursor === "0" ? "+" : cursor,
        "-",
        "COUNT",
        PAGE + 1,
      );
      const rows = asList(entries)
        .map(asList)
        .map(([id, flat]) => [asBytes(id), bytesOf(join(asList(flat).map(asBytes)))]);
      return pageOf(rows, textOf(rows[PAGE]?.[0]));
    },
    fields: () => [line("ID", { value: "*" }), line("Fields and values", { placeholder: 'city "New York"' })],
    add: (name, [id, words]) => ["XADD", name, id, ...split(textOf(words))],
    remove: ({ store, name }, [id]) => store.call("XDEL", name, id),
  },
};

/** @param {Key} key @param {Collection} type @param {Row} row */
function actions(key, { columns, edit, remove }, row) {
  const [[label, style], value] = [Object.entries(columns)[row.length - 1], row[row.length - 1]];
  async function open() {
    if (!edit)
      return ask(`Entry ${textOf(row[0])}`, [h("p", { class: "subject" }, textOf(value))], "OK", () => {});
    const field = style === "number" ? line(label, { value: textOf(value) }) : area(label, value, 8);
    const content = [
      ...row.slice(0, -1).map((it) => h("p", { class: "subject" }, preview(it))),
      field.element,
    ];
    if (await ask("Edit element", content, "Save", () => edit(key, row, field.bytes()))) await key.changed();
  }
  async function discard() {
    const subject = row.map(preview).join("  ");
    if (await confirm("Remove element", subject, "This cannot be undone.", () => remove(key, row)))
      await key.changed();
  }
  return toolbar(button(edit ? "Edit" : "View", open, "quiet"), button("Remove", discard, "quiet danger"));
}

/** @param {Key} key @param {Collection} type */
export async function collectionView(key, type) {
  async function add() {
    const fields = type.fields();
    const isAdded = await ask(
      "Add element",
      fields.map((it) => it.element),
      "Add",
      async () => {
        const added = await key.store.call(
          ...type.add(
            key.name,
            fields.map((it) => it.bytes()),
          ),
        );
        if (added === 0n) throw new Error("It exists already.");
      },
    );
    if (isAdded) await key.changed();
  }
  const length = await key.store.call(type.length, key.name);
  const pages = await paged(key.trail, async (cursor) => {
    const { rows, next } = await type.page(key, cursor);
    const cells = rows.map((row) => [...row.map(preview), actions(key, type, row)]);
    return { content: [table({ ...type.columns, Actions: "actions" }, cells)], next };
  });
  return [
    toolbar(note(`${count(length)} element${length === 1n ? "" : "s"}`), button("Add element", add)),
    pages,
  ];
}
