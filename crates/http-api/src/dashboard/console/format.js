// Figures and replies as people read them.

import { quote, show } from "./bytes.js";

/** Most bytes of a value in a list or table. */
const PREVIEW_BYTES = 200;
/** Most bytes of a string, and most elements of an array, on the command line. */
const REPLY_BYTES = 64 * 1024;
const REPLY_ELEMENTS = 1000;
/** @type {Record<string, string>} */
const TYPES = {
  zset: "sorted set",
  "ReJSON-RL": "JSON",
  "MBbloom--": "Bloom filter",
  MBbloomCF: "cuckoo filter",
};

/** @param {string} type As TYPE answers. */
export const typeName = (type) => TYPES[type] ?? type;

/** @param {unknown} value */
export const count = (value) => Number(value).toLocaleString("en");

/** @param {unknown} bytes */
export function size(bytes) {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, Number(bytes))) / 10));
  return `${Number((Number(bytes) / 1024 ** power).toFixed(1))} ${["B", "KB", "MB", "GB", "TB"][power]}`;
}

/** @param {unknown} seconds */
export function duration(seconds) {
  const all = Number(seconds);
  const amounts = [all / 86400, (all / 3600) % 24, (all / 60) % 60, all % 60].map(Math.floor);
  const parts = amounts.flatMap((amount, at) => (amount ? [`${amount} ${["d", "h", "min", "s"][at]}`] : []));
  return parts.slice(0, 2).join(" ") || "0 s";
}

/** The start of a value, not cut within a character. @param {Uint8Array} bytes @param {number} most */
export function start(bytes, most) {
  let end = most;
  while (end > most - 3 && bytes[end] >> 6 === 0b10) end -= 1;
  return bytes.subarray(0, end);
}

/** @param {Uint8Array} bytes */
export const preview = (bytes) =>
  show(start(bytes, PREVIEW_BYTES)) + (bytes.length > PREVIEW_BYTES ? "…" : "");

/** As redis-cli prints it. @param {import("./api.js").Reply} reply @returns {string} */
export function printed(reply) {
  if (reply === null) return "(nil)";
  if (typeof reply === "string") return reply;
  if (typeof reply === "bigint") return `(integer) ${reply}`;
  if (reply instanceof Error) return `(error) ${reply.message}`;
  if (reply instanceof Uint8Array) {
    return quote(start(reply, REPLY_BYTES)) + (reply.length > REPLY_BYTES ? `… (${size(reply.length)})` : "");
  }
  const lines = reply.slice(0, REPLY_ELEMENTS).map((element, at, shown) => {
    const number = `${String(at + 1).padStart(String(shown.length).length)}) `;
    return number + printed(element).replaceAll("\n", `\n${" ".repeat(number.length)}`);
  });
  if (reply.length > lines.length) lines.push(`… and ${count(reply.length - lines.length)} more`);
  return lines.join("\n") || "(empty array)";
}
