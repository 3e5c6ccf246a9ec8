// Runs commands through /redis, as the user whom the browser has logged in.

import { base64, bytesOf, hex, textOf } from "./bytes.js";

/** @typedef {import("./bytes.js").Word} Word */
/** @typedef {Uint8Array | string | bigint | Error | null | Replies} Reply A string is a status, like OK. */
/** @typedef {Reply[]} Replies */

const RESP = "application/octet-stream";
const PRECONDITION_FAILED = 412;
const HEADERS = { "upstash-response-format": "resp2", "hypercache-argument-encoding": "base64" };

/** Fetches, and throws the server's explanation. @param {string} path @param {RequestInit} [options] */
export async function request(path, options) {
  // A relative URL would inherit a login in the page's address, which fetch refuses.
  const response = await fetch(location.origin + path, options).catch((cause) => {
    throw new Error("The node does not answer.", { cause });
  });
  if (response.ok || response.headers.get("content-type") === RESP) return response;
  const body = await response.json().catch(() => ({}));
  throw new Error(body.message ?? body.error ?? `HTTP status ${response.status}`, { cause: response.status });
}

/** @param {Uint8Array} bytes Whole replies of RESP2. */
function parse(bytes) {
  let at = 0;
  /** @returns {Reply} */
  function next() {
    const end = bytes.indexOf(13, at);
    if (end < 0) throw new Error("The reply is incomplete.");
    const [kind, line] = [String.fromCharCode(bytes[at]), textOf(bytes.subarray(at + 1, end))];
    at = end + 2;
    if (kind === "+") return line;
    if (kind === "-") return new Error(line);
    if (kind === ":") return BigInt(line);
    if (line === "-1") return null;
    if (kind === "*") return Array.from({ length: Number(line) }, next);
    at += Number(line) + 2;
    return bytes.subarray(end + 2, at - 2);
  }
  const replies = [];
  while (at < bytes.length) replies.push(next());
  return replies;
}

/** Throws an error reply. @param {Reply} reply */
export function checked(reply) {
  if (reply instanceof Error) throw reply;
  return reply;
}

/** @param {Reply} reply */
export function asList(reply) {
  if (Array.isArray(reply)) return reply;
  throw reply instanceof Error ? reply : new Error("The server did not answer with a list.");
}

/** @param {Reply} reply */
export function asBytes(reply) {
  if (reply instanceof Uint8Array) return reply;
  throw reply instanceof Error ? reply : new Error("It does not exist any more.");
}

/** @template T @param {T[]} flat */
export const pairs = (flat) => flat.flatMap((first, at) => (at % 2 ? [] : [[first, flat[at + 1]]]));

/** @param {Reply} reply @returns {Record<string, string>} */
export const asRecord = (reply) => Object.fromEntries(pairs(asList(reply).map(textOf)));

/** A store or a numbered database. */
export class Store {
  /** @param {string} name */
  constructor(name) {
    this.name = name;
    this.base = `/redis/stores/${encodeURIComponent(name)}`;
  }

  /**
   * The replies, with errors among them.
   * @param {"pipeline" | "multi-exec"} how @param {Word[][]} commands @param {AbortSignal} [signal]
   * @param {Record<string, string>} [headers]
   */
  async send(how, commands, signal, headers = HEADERS) {
    if (commands.length === 0) return [];
    const body = JSON.stringify(commands.map((words) => words.map((word) => base64(bytesOf(word)))));
    const response = await request(`${this.base}/${how}`, { method: "POST", headers, body, signal });
    const replies = parse(new Uint8Array(await response.arrayBuffer()));
    return how === "pipeline" ? replies : asList(replies[0]);
  }

  /** @param {Word[]} words */
  async call(...words) {
    return checked((await this.send("pipeline", [words]))[0]);
  }

  /** @param {Word[][]} commands */
  async transaction(...commands) {
    return (await this.send("multi-exec", commands)).map(checked);
  }

  /**
   * A transaction that is atomic with a check of what the user has seen.
   * @param {Word[]} condition A read, and the reply that it must give.
   * @param {string} otherwise The error if it gives another. @param {Word[][]} commands
   */
  async transactionIf(condition, otherwise, ...commands) {
    const headers = { ...HEADERS, "hypercache-conditions": "1" };
    const sent = this.send("multi-exec", [condition, ...commands], undefined, headers);
    const replies = await sent.catch((error) => {
      throw error.cause === PRECONDITION_FAILED ? new Error(otherwise) : error;
    });
    return replies.map(checked);
  }

  /** The events of SUBSCRIBE or MONITOR. @param {Uint8Array[]} words @param {AbortSignal} signal */
  async *events(words, signal) {
    const path = words.map((word) => Array.from(word, (byte) => `%${hex(byte)}`).join("")).join("/");
    const response = await request(`${this.base}/${path}`, { method: "POST", signal });
    const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
    let rest = "";
    for (let part = await reader?.read(); part?.value; part = await reader?.read()) {
      const lines = (rest + part.value).split("\n");
      rest = lines.pop() ?? "";
      yield lines.filter((line) => line.startsWith("data: ")).map((line) => line.slice("data: ".length));
    }
  }
}
