// Builds the page from elements and text nodes. Nothing is ever parsed as markup.

/** @typedef {Node | string} Child */

const NOTICE_MS = 4000;
let noticeTimer = 0;

/**
 * @template {keyof HTMLElementTagNameMap} Name
 * @param {Name} name @param {Record<string, string>} [attributes] @param {Child[]} children
 */
export function h(name, attributes = {}, ...children) {
  const element = document.createElement(name);
  for (const [key, value] of Object.entries(attributes)) element.setAttribute(key, value);
  element.append(...children);
  return element;
}

/** @param {string} id */
export function byId(id) {
  const element = document.getElementById(id);
  if (!element) throw new Error(`The page has no #${id}.`);
  return element;
}

/** @param {unknown} error */
export const messageOf = (error) => (error instanceof Error ? error.message : String(error));

/** Says for a moment what was done. @param {string} text */
export function notify(text) {
  clearTimeout(noticeTimer);
  byId("notice").textContent = text;
  noticeTimer = setTimeout(() => byId("notice").replaceChildren(), NOTICE_MS);
}

export function clearMessages() {
  byId("failure").replaceChildren();
  byId("notice").replaceChildren();
}

/** Runs what the user asked for; a failure is shown until the next action. @param {() => unknown} action */
export async function attempt(action) {
  clearMessages();
  try {
    await action();
  } catch (error) {
    byId("failure").textContent = messageOf(error);
  }
}

/** @param {Child} label @param {() => unknown} action @param {string} [style] */
export function button(label, action, style = "") {
  const element = h("button", { type: "button", class: style }, label);
  element.addEventListener("click", async () => {
    if (element.ariaBusy) return;
    element.ariaBusy = "true";
    await attempt(action);
    element.ariaBusy = null;
  });
  return element;
}

/** @param {string} style @param {() => unknown} submit @param {Child[]} children */
export function form(style, submit, ...children) {
  const element = h("form", { class: style, autocomplete: "off", spellcheck: "false" }, ...children);
  element.addEventListener("submit", (event) => {
    event.preventDefault();
    attempt(submit);
  });
  return element;
}

/** @type {WeakMap<HTMLElement, Promise<Child[]>>} */
const latest = new WeakMap();

/**
 * Fills an element with what is being loaded, or with its error, unless it was filled anew meanwhile.
 * @param {HTMLElement} element @param {Promise<Child[]>} loading
 */
export async function fill(element, loading) {
  latest.set(element, loading);
  element.ariaBusy = "true";
  const children = await loading.catch((error) => [
    h("p", { class: "empty bad", role: "alert" }, messageOf(error)),
  ]);
  if (latest.get(element) !== loading) return;
  const focused = element.contains(document.activeElement) ? document.activeElement : null;
  element.replaceChildren(...children);
  element.ariaBusy = null;
  if (!focused) return;
  // The keyboard stays on the button that takes the place of the pressed one.
  const same = [...element.querySelectorAll("button")].filter((it) => it.textContent === focused.textContent);
  element.tabIndex = -1;
  (same.length === 1 ? same[0] : element).focus();
}

/** @param {Child[]} children */
export const toolbar = (...children) => h("div", { class: "toolbar" }, ...children);

/** @param {string} text */
export const empty = (text) => h("p", { class: "empty" }, text);

/** @param {string} text */
export const note = (text) => h("p", { class: "note" }, text);

/** @param {[string, Child][]} rows */
export const facts = (rows) =>
  h("dl", {}, ...rows.map(([name, value]) => h("div", {}, h("dt", {}, name), h("dd", {}, value))));

/** @param {Record<string, string>} columns The class of each heading's cells. @param {Child[][]} rows */
export function table(columns, rows) {
  const styles = Object.values(columns);
  const head = Object.keys(columns).map((name, at) => h("th", { scope: "col", class: styles[at] }, name));
  const body = h("tbody");
  for (const row of rows)
    body.append(h("tr", {}, ...row.map((it, at) => h("td", { class: styles[at] }, it))));
  return h("div", { class: "scroll" }, h("table", {}, h("thead", {}, h("tr", {}, ...head)), body));
}

/**
 * Shows one page at a time, with buttons for its neighbours.
 * @template Cursor
 * @param {Cursor[]} trail The cursors of the pages up to the shown one. It changes as the user turns them.
 * @param {(cursor: Cursor) => Promise<{content: Child[], next: Cursor | null}>} load
 */
export async function paged(trail, load) {
  const element = h("div", { class: "stack" });
  /** @param {Cursor[]} to */
  function turn(to) {
    trail.splice(0, trail.length, ...to);
    return fill(element, page(to));
  }
  /** @param {Cursor[]} to @returns {Promise<Child[]>} */
  async function page(to) {
    const { content, next } = await load(to[to.length - 1]);
    const turns = [];
    if (to.length > 1) turns.push(button("Previous", () => turn(to.slice(0, -1))));
    if (next !== null) turns.push(button("Next", () => turn([...to, next])));
    return turns.length ? [...content, toolbar(note(`Page ${to.length}`), ...turns)] : content;
  }
  await turn([...trail]);
  return element;
}
