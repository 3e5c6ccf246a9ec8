// The stores: their figures and rules.

import { asList, asRecord } from "./api.js";
import { textOf } from "./bytes.js";
import { ask, choice, confirm, line, seconds } from "./dialog.js";
import { button, h, table, toolbar } from "./dom.js";
import { count, duration, size } from "./format.js";

/** @typedef {import("./main.js").Context} Context */

const COLUMNS = {
  Name: "",
  DB: "number",
  Keys: "number",
  Memory: "number",
  Uncompressed: "number",
  "Hit ratio": "number",
  Evicted: "number",
  Policy: "",
  TTL: "",
  Persist: "",
  Placement: "",
  Actions: "actions",
};

/** Creates or changes a store. @param {Context} context @param {Record<string, string>} [info] */
async function edit({ store, refresh, policies }, info) {
  const name = line("Name", { required: "" });
  const rules = Object.entries({
    maxmemory: line("Memory limit in the whole cluster", { placeholder: "none, or a size like 512mb" }),
    policy: choice("Eviction policy", ["default", ...policies]),
    ttl: seconds("Default TTL in seconds"),
    persist: choice("Persist", ["yes", "no"]),
    compression: choice("Compression", ["default", "auto", "always", "no"]),
    ...(info
      ? {}
      : {
          placement: choice("Placement", ["spread", "together"]),
          db: line("Database number", { placeholder: "a free one" }),
        }),
  });
  if (info) for (const [rule, { input }] of rules) input.value = info[rule] === "0" ? "" : info[rule];
  const before = rules.map(([, { input }]) => input.value);
  async function save() {
    const changes = rules.flatMap(([rule, { input }], at) =>
      input.value === before[at] ? [] : [rule, input.value || 0],
    );
    // The default policy changes with the limit, but the one that the dialog shows must hold.
    if (info && changes.includes("maxmemory") && !changes.includes("policy"))
      changes.push("policy", info.policy);
    if (!info) await store.call("STORE", "CREATE", name.input.value, ...changes);
    else if (changes.length) await store.call("STORE", "SET", info.name, ...changes);
  }
  const content = [...(info ? [] : [name.element]), ...rules.map(([, field]) => field.element)];
  if (await ask(info ? `Rules of ${info.name}` : "New store", content, info ? "Save" : "Create", save))
    await refresh();
}

/** @param {Context} context @param {Record<string, string>} info */
function row(context, info) {
  const { store, refresh, select } = context;
  async function drop() {
    const consequence = `All its keys (now ${count(info.keys)}) are deleted too. This cannot be undone.`;
    if (!(await confirm("Drop store", info.name, consequence, () => store.call("STORE", "DROP", info.name))))
      return;
    await (info.name === store.name ? select("default") : refresh());
  }
  const reads = Number(info.hits) + Number(info.misses);
  const actions = toolbar(button("Edit", () => edit(context, info), "quiet"));
  if (info.name !== "default") actions.append(button("Drop", drop, "quiet danger"));
  return [
    h("a", { href: `#keys/${info.name}` }, info.name),
    info.db,
    count(info.keys),
    size(info.used_memory) + (info.maxmemory === "0" ? "" : ` of ${size(info.maxmemory)}`),
    info.compressed_keys === "0" ? "–" : size(info.plain_memory),
    reads ? `${((100 * Number(info.hits)) / reads).toFixed(1)}%` : "–",
    count(info.evicted_keys),
    info.policy,
    info.ttl === "0" ? "none" : duration(info.ttl),
    info.persist,
    info.placement,
    context.may.includes("store create") ? actions : "",
  ];
}

/** @param {Context} context */
export async function storesView(context) {
  const names = asList(await context.store.call("STORES")).map(textOf);
  const replies = await context.store.send(
    "pipeline",
    names.map((name) => ["STORE", "INFO", name]),
  );
  const allowed = replies.filter((reply) => !(reply instanceof Error && reply.message.startsWith("NOPERM")));
  const head = toolbar(h("h2", {}, "Stores"), button("Refresh", context.refresh));
  if (context.may.includes("store create")) head.append(button("New store", () => edit(context), "primary"));
  return [
    h(
      "section",
      { class: "card" },
      head,
      table(
        COLUMNS,
        allowed.map((it) => row(context, asRecord(it))),
      ),
    ),
  ];
}
