// The command line. Every command is a request of its own, so SELECT and MULTI are kept here.

import { Store } from "./api.js";
import { join, split, textOf } from "./bytes.js";
import { useCompletion } from "./completion.js";
import { confirm } from "./dialog.js";
import { form, h, messageOf, note } from "./dom.js";
import { printed } from "./format.js";

const HISTORY_MAX = 200;
const OUTPUT_MAX = 500;
/** Lines that may hold a password are not stored. */
const SECRET = /\b(auth|hello|migrate|setuser|config\W+set)\b/i;
const DESTRUCTIVE = /^(flushall|flushdb|swapdb|shutdown|delprefix|tag\.invalidate|store drop)( |$)/i;
const STREAMS = /^([ps]?subscribe|monitor)( |$)/i;
/** Commands whose reply is a text with lines. */
const PROSE = /^(info|lolwut|client (list|info)|cluster (nodes|info)|(memory|latency) doctor)( |$)/i;

/** It outlasts a visit to another view. */
const output = h("div", { class: "output", role: "log", tabindex: "0", "aria-label": "Replies" });

/** @param {string} text */
function print(text, style = "") {
  output.append(h("pre", { class: style }, text));
  while (output.childElementCount > OUTPUT_MAX) output.firstElementChild?.remove();
  output.scrollTop = output.scrollHeight;
}

/** Lets the arrows recall earlier lines; the result adds one. @param {HTMLInputElement} input */
function useHistory(input) {
  let lines = sessionStorage.getItem("history")?.split("\n").filter(Boolean) ?? [];
  let [at, draft] = [lines.length, ""];
  input.addEventListener("keydown", (event) => {
    const step = { ArrowUp: -1, ArrowDown: 1 }[event.key];
    if (!step) return;
    event.preventDefault();
    if (at === lines.length) draft = input.value;
    at = Math.max(0, Math.min(lines.length, at + step));
    input.value = lines[at] ?? draft;
  });
  return (/** @type {string} */ line) => {
    lines = [...lines.filter((other) => other !== line), line].slice(-HISTORY_MAX);
    at = lines.length;
    sessionStorage.setItem("history", lines.filter((other) => !SECRET.test(other)).join("\n"));
  };
}

/** What a connection would remember. */
class Shell {
  /** The commands since MULTI. @type {Uint8Array[][] | null} */
  queue = null;

  /** @param {import("./main.js").Context} context */
  constructor(context) {
    this.context = context;
  }

  get prompt() {
    return `${this.context.store.name}${this.queue ? "(TX)" : ""}>`;
  }

  /** @param {Uint8Array[]} words @param {AbortSignal} signal */
  async run(words, signal) {
    const [{ store, select }, line] = [this.context, join(words)];
    const name = line.toLowerCase();
    if (name === "clear") return output.replaceChildren();
    if (DESTRUCTIVE.test(line) && !(await confirm("Run command", line, "This cannot be undone.", () => {}))) {
      return print("(cancelled)");
    }
    if (this.queue) return print(await this.inTransaction(this.queue, words, signal));
    if (name === "multi") {
      this.queue = [];
      return print("OK");
    }
    if (name.startsWith("select ") && words.length === 2) {
      // The request fails if there is no such store.
      await new Store(textOf(words[1])).send("pipeline", [["PING"]], signal);
      print("OK");
      return select(textOf(words[1]));
    }
    if (STREAMS.test(line)) {
      for await (const events of store.events(words, signal)) if (events.length) print(events.join("\n"));
      return print("(closed by the server)");
    }
    const [reply] = await store.send("pipeline", [words], signal);
    const isProse = PROSE.test(line) && reply instanceof Uint8Array;
    print(isProse ? textOf(reply) : printed(reply), reply instanceof Error ? "bad" : "");
  }

  /** @param {Uint8Array[][]} queue @param {Uint8Array[]} words @param {AbortSignal} signal */
  async inTransaction(queue, words, signal) {
    const name = join(words).toLowerCase();
    if (name !== "exec" && name !== "discard") {
      queue.push(words);
      return "QUEUED";
    }
    this.queue = null;
    return name === "exec" ? printed(await this.context.store.send("multi-exec", queue, signal)) : "OK";
  }
}

/** @param {import("./main.js").Context} context */
export async function cliView(context) {
  const shell = new Shell(context);
  const input = h("input", {
    name: "Command",
    "aria-label": "Command",
    autocapitalize: "off",
    "data-focus": "",
  });
  const [prompt, remember] = [h("span", {}, shell.prompt), useHistory(input)];
  /** @type {AbortController | null} */
  let running = null;
  context.left.addEventListener("abort", () => running?.abort());
  input.addEventListener("keydown", (event) => event.key === "Escape" && running?.abort());
  async function submit() {
    const line = input.value;
    if (running || !line.trim()) return;
    running = new AbortController();
    [input.value, input.placeholder] = ["", "Waiting; Esc cancels"];
    print(`${shell.prompt} ${line}`, "asked");
    try {
      remember(line);
      await shell.run(split(line), running.signal);
    } catch (error) {
      if (running.signal.aborted) print("(cancelled)");
      else print(`(error) ${messageOf(error)}`, "bad");
    }
    [running, input.placeholder, prompt.textContent] = [null, "", shell.prompt];
  }
  requestAnimationFrame(() => (output.scrollTop = output.scrollHeight));
  const help = note(
    "Quote as in redis-cli. Tab completes, ↑ and ↓ recall commands, Esc stops one that waits, CLEAR empties the screen.",
  );
  const entry = form("prompt", submit, prompt, input);
  return [h("section", { class: "card stack" }, output, entry, useCompletion(input, context.store), help)];
}
