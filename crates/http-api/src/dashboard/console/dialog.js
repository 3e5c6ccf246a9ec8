// Form fields, and the modal dialogs that ask for them or for a confirmation.

import { bytesOf, escape, isText, textOf, unescape } from "./bytes.js";
import { button, form, h, messageOf, toolbar } from "./dom.js";

/** @typedef {import("./dom.js").Child} Child */
/** @typedef {{element: HTMLElement, bytes: () => Uint8Array}} Field */

/** @param {string} name @param {Record<string, string>} [attributes] */
export function line(name, attributes = {}) {
  const input = h("input", { name, ...attributes });
  return { element: h("label", {}, name, input), input, bytes: () => bytesOf(input.value) };
}

/** @param {string} name @param {string} [value] @param {string} [placeholder] */
export const seconds = (name, value = "", placeholder = "none") =>
  line(name, { value, placeholder, inputmode: "numeric", pattern: "[1-9][0-9]{0,11}", title: "1 or more" });

/** @param {string} name @param {string[]} values @param {(value: string) => string} [label] */
export function choice(name, values, label = String) {
  const input = h("select", { name }, ...values.map((value) => h("option", { value }, label(value))));
  return { element: h("label", {}, name, input), input };
}

/** A field for any bytes. @param {string} name @param {Uint8Array} [value] @returns {Field} */
export function area(name, value = new Uint8Array(), rows = 4) {
  const input = h("textarea", { name, rows: String(rows), spellcheck: "false" });
  const escapes = h("input", { type: "checkbox" });
  /** @param {Uint8Array} bytes */
  function set(bytes) {
    escapes.checked ||= !isText(bytes);
    input.value = escapes.checked ? escape(bytes) : textOf(bytes);
  }
  set(value);
  escapes.addEventListener("change", () =>
    set(escapes.checked ? bytesOf(input.value) : unescape(input.value)),
  );
  const mode = h("label", { class: "check" }, escapes, "Escapes, like \\xff");
  return {
    element: h("div", { class: "area" }, h("label", {}, name, input), mode),
    bytes: () => (escapes.checked ? unescape(input.value) : bytesOf(input.value)),
  };
}

/**
 * Shows a dialog until `action` succeeds or the user cancels, and tells which.
 * @param {string} title @param {Child[]} content @param {string} verb @param {() => unknown} action
 * @returns {Promise<boolean>}
 */
export function ask(title, content, verb, action, style = "primary") {
  const failure = h("p", { class: "bad", role: "alert" });
  // Cancel comes first, so it has the focus in a dialog without fields.
  const buttons = toolbar(
    button("Cancel", () => dialog.close()),
    h("button", { class: style }, verb),
  );
  const fields = form("stack", submit, h("h2", {}, title), ...content, failure, buttons);
  const dialog = h("dialog", { "aria-label": title }, fields);
  async function submit() {
    if (dialog.ariaBusy) return;
    dialog.ariaBusy = "true";
    try {
      await action();
      dialog.close("done");
    } catch (error) {
      if (!dialog.open) throw error;
      failure.textContent = messageOf(error);
    }
    dialog.ariaBusy = null;
  }
  document.body.append(dialog);
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.addEventListener("close", () => {
      dialog.remove();
      resolve(dialog.returnValue === "done");
    });
  });
}

/** @param {string} verb @param {string} subject @param {string} consequence @param {() => unknown} action */
export const confirm = (verb, subject, consequence, action) =>
  ask(
    `${verb}?`,
    [h("p", { class: "subject" }, subject), h("p", {}, consequence)],
    verb,
    action,
    "danger primary",
  );
