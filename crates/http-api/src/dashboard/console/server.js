// The slow log, the clients and the nodes.

import { asBytes, asList, asRecord, request } from "./api.js";
import { join, textOf } from "./bytes.js";
import { confirm } from "./dialog.js";
import { button, empty, fill, h, notify, paged, table, toolbar } from "./dom.js";
import { count, duration, size } from "./format.js";

/** @typedef {import("./main.js").Context} Context */
/**
 * @typedef {{name: string, state: string, http: string, primaries: number, replicas: number,
 *   draining: boolean, witness: boolean}} Member
 */

const SLOW_ENTRIES_MAX = 256;
const PAGE_CLIENTS = 100;
const CLIENT_COLUMNS = {
  Address: "",
  Name: "data",
  User: "",
  Library: "",
  "Last command": "",
  DB: "number",
  Age: "number",
  Idle: "number",
  Memory: "number",
  Actions: "actions",
};

/** @param {string} title @param {Node[]} controls @param {Node} content */
const card = (title, controls, content) => [
  h("section", { class: "card" }, toolbar(h("h2", {}, title), ...controls), content),
];

/** @param {Context} context */
export async function slowLogView({ store, node, refresh }) {
  const entries = asList(await store.call("SLOWLOG", "GET", SLOW_ENTRIES_MAX, "WITHPHASES")).map(asList);
  const rows = entries.map(([, time, micros, words, address, name, phases]) => [
    new Date(Number(time) * 1000).toLocaleString(),
    `${(Number(micros) / 1000).toFixed(2)} ms`,
    join(asList(words).map(asBytes)),
    `${textOf(address)} ${textOf(name)}`,
    longestPhase(asRecord(phases)),
  ]);
  async function clear() {
    const reset = () => store.call("SLOWLOG", "RESET");
    if (await confirm("Clear slow log", node, "All entries of this node are removed.", reset))
      await refresh();
  }
  const content = rows.length
    ? table({ Time: "tight", Duration: "number tight", Command: "data", Client: "", Mostly: "" }, rows)
    : empty("No command has taken longer than slowlog-log-slower-than.");
  return card(`Slow log of ${node}`, [button("Refresh", refresh), button("Clear", clear, "danger")], content);
}

/** @param {Record<string, string>} phases Of an entry of the slow log. */
function longestPhase(phases) {
  const names = ["execution", "node", "lock", "replica", "disk"];
  const [longest] = names.sort((a, b) => Number(phases[b]) - Number(phases[a]));
  return phases["slowest-node"] ? `${longest} (${phases["slowest-node"]})` : longest;
}

/** @param {Context} context @param {string} line Of CLIENT LIST. */
function clientRow({ store, refresh }, line) {
  /** @type {Record<string, string>} */
  const client = Object.fromEntries(line.split(" ").map((field) => field.split(/=(.*)/s)));
  async function kill() {
    const [subject, run] = [
      `${client.addr} ${client.name}`,
      () => store.call("CLIENT", "KILL", "ID", client.id),
    ];
    if (await confirm("Disconnect client", subject, "It gets no reply to its open commands.", run))
      await refresh();
  }
  return [
    client.addr,
    client.name,
    client.user,
    `${client["lib-name"]} ${client["lib-ver"]}`,
    client.cmd,
    client.db,
    duration(client.age),
    duration(client.idle),
    size(client["tot-mem"]),
    toolbar(button("Disconnect", kill, "quiet danger")),
  ];
}

/** @param {Context} context */
export async function clientsView(context) {
  const lines = textOf(await context.store.call("CLIENT", "LIST"))
    .split("\n")
    .filter(Boolean);
  const [filter, content] = [
    h("input", { name: "Filter", "aria-label": "Filter", placeholder: "Filter" }),
    h("div"),
  ];
  async function list() {
    const found = lines.filter((line) => line.includes(filter.value));
    const pages = await paged([0], async (first) => {
      const end = first + PAGE_CLIENTS;
      const rows = found.slice(first, end).map((line) => clientRow(context, line));
      return { content: [table(CLIENT_COLUMNS, rows)], next: end < found.length ? end : null };
    });
    return [pages];
  }
  filter.addEventListener("input", () => fill(content, list()));
  await fill(content, list());
  return card(
    `Clients of the cluster: ${count(lines.length)}`,
    [filter, button("Refresh", context.refresh)],
    content,
  );
}

/** @param {Context} context @param {Member} member */
function nodeRow({ may, refresh }, member) {
  const [verb, method, consequence] = member.draining
    ? ["Undrain", "DELETE", "It gets its share of the partitions again."]
    : [
        "Drain",
        "POST",
        "Its partitions move to the other nodes, which need memory for them. It keeps serving clients.",
      ];
  async function send() {
    const response = await request(`/api/cluster/drain/${encodeURIComponent(member.name)}`, { method });
    notify((await response.json()).message);
  }
  const ask = async () => (await confirm(`${verb} node`, member.name, consequence, send)) && refresh();
  const drain = member.primaries + member.replicas ? ", draining" : ", drained";
  const state = member.state + (member.draining ? drain : "") + (member.witness ? ", witness" : "");
  const tone = member.state === "down" ? "bad" : member.state === "up" && !member.draining ? "good" : "wait";
  return [
    member.name,
    h("span", { class: `badge ${tone}` }, state),
    member.http,
    count(member.primaries),
    count(member.replicas),
    may.includes("shutdown") && !member.witness ? toolbar(button(verb, ask, "quiet danger")) : "",
  ];
}

/** @param {Context} context */
export async function nodesView(context) {
  /** @type {{members: Member[]}} */
  const { members } = await (await request("/api/cluster/status")).json();
  members.sort((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
  const columns = {
    Node: "",
    State: "",
    HTTP: "",
    Primaries: "number",
    Replicas: "number",
    Actions: "actions",
  };
  return card(
    "Nodes",
    [button("Refresh", context.refresh)],
    table(
      columns,
      members.map((it) => nodeRow(context, it)),
    ),
  );
}
