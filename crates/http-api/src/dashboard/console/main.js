// The frame of the console: the address `#view/store` says what is shown.

import { Store, request } from "./api.js";
import { cliView } from "./cli.js";
import { byId, clearMessages, fill, h } from "./dom.js";
import { keysView } from "./keys.js";
import { clientsView, nodesView, slowLogView } from "./server.js";
import { storesView } from "./stores.js";

/** @typedef {{user: string, node: string, stores: string[], may: string[], policies: string[]}} Login */
/**
 * @typedef {object} Context
 * @property {Store} store
 * @property {string} node
 * @property {string[]} may Commands that the user may run. This only hides controls: the server checks.
 * @property {string[]} policies The names of the eviction policies.
 * @property {AbortSignal} left Fires when the view is replaced.
 * @property {() => Promise<void>} refresh
 * @property {(store: string) => void} select
 */

const VIEWS = [
  { id: "keys", title: "Keys", show: keysView },
  { id: "cli", title: "Command line", show: cliView },
  { id: "stores", title: "Stores", show: storesView, needs: "stores" },
  { id: "slowlog", title: "Slow log", show: slowLogView, needs: "slowlog get" },
  { id: "clients", title: "Clients", show: clientsView, needs: "client list" },
  { id: "nodes", title: "Nodes", show: nodesView, needs: "info" },
];

const picker = /** @type {HTMLSelectElement} */ (byId("store"));
const links = VIEWS.map((view) => h("a", { hidden: "" }, view.title));
let visit = new AbortController();

function address() {
  const [id, store] = location.hash.slice(1).split("/");
  return { view: VIEWS.find((view) => view.id === id) ?? VIEWS[0], store };
}

/** @param {string} store */
function select(store) {
  location.hash = `${address().view.id}/${store}`;
}

/** @param {Login} login @param {string} store */
function drawFrame({ user, node, stores, may }, store) {
  const shown = address().view;
  document.title = `${shown.title} · HyperCache`;
  byId("summary").textContent = `User ${user} on ${node}`;
  byId("overview").hidden = !may.includes("info");
  VIEWS.forEach((view, at) => {
    links[at].href = `#${view.id}/${store}`;
    links[at].hidden = view.needs !== undefined && !may.includes(view.needs);
    links[at].ariaCurrent = view === shown ? "page" : null;
  });
  const names = [...new Set([...stores, store])];
  picker.replaceChildren(
    ...names.map((value) => h("option", { value }, /^\d/.test(value) ? `database ${value}` : value)),
  );
  picker.value = store;
}

/** @param {AbortSignal} left */
async function load(left) {
  /** @type {Login} */
  const login = await (await request("/console/login.json", { signal: left })).json();
  const store = new Store(address().store || login.stores[0] || "default");
  drawFrame(login, store.name);
  return address().view.show({ ...login, store, left, refresh, select });
}

async function refresh() {
  visit.abort();
  visit = new AbortController();
  await fill(byId("view"), load(visit.signal));
  const first = byId("view").querySelector("[data-focus]");
  if (first instanceof HTMLElement && document.activeElement !== picker) first.focus();
}

byId("overview").after(...links);
picker.addEventListener("change", () => select(picker.value));
addEventListener("hashchange", clearMessages);
addEventListener("hashchange", refresh);
refresh();
