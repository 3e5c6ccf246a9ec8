// Completes the names of commands and subcommands, as the server lists them.

import { asList } from "./api.js";
import { textOf } from "./bytes.js";
import { h, messageOf } from "./dom.js";

const SHOWN_MAX = 12;

/** @param {string} a @param {string} b */
function commonPrefix(a, b) {
  let length = 0;
  while (length < a.length && a[length] === b[length]) length += 1;
  return a.slice(0, length);
}

/**
 * Lets Tab complete a name; the result shows the candidates.
 * @param {HTMLInputElement} input @param {import("./api.js").Store} store
 */
export function useCompletion(input, store) {
  const element = h("p", { class: "note data", id: "completions", role: "status" });
  /** @type {string[]} */
  let names = [];
  const typed = () => input.value.trimStart().replace(/ +/g, " ").toUpperCase();
  const candidates = (text = typed()) =>
    names.filter((name) => text && name.startsWith(text) && !name.includes(" ", text.length));
  function show() {
    if (!names.length) return;
    const all = candidates();
    element.textContent = all.slice(0, SHOWN_MAX).join(", ") + (all.length > SHOWN_MAX ? ", …" : "");
  }
  async function load() {
    const listed = asList(await store.call("COMMAND", "LIST"));
    names = listed.map((name) => textOf(name).replace("|", " ").toUpperCase()).sort();
    show();
  }
  load().catch((error) => (element.textContent = `No completion: ${messageOf(error)}`));
  // Enter and the history change the line without an input event.
  for (const event of ["input", "keyup"]) input.addEventListener(event, show);
  input.addEventListener("keydown", (event) => {
    const all = event.key === "Tab" && !event.shiftKey ? candidates() : [];
    // With nothing to complete, Tab moves the focus as usual.
    if (!all.length) return;
    event.preventDefault();
    input.value = all.length === 1 ? `${all[0]} ` : all.reduce(commonPrefix);
  });
  return element;
}
