// Keys and values are bytes. This turns them into text and back without loss, with the quoting of redis-cli.

/** @typedef {Uint8Array | string | number | bigint} Word An argument of a command. */

const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", { ignoreBOM: true });
/** Characters that are invisible, reorder the text around them, or stand for bytes that are not UTF-8. */
const UNREADABLE = /(?![\n\t])[\p{Cc}\p{Cf}\p{Zl}\p{Zp}\ufffd]/u;
const ESCAPES = new Map([
  ["n", 10],
  ["r", 13],
  ["t", 9],
  ["b", 8],
  ["a", 7],
  ["\\", 92],
  ['"', 34],
]);
const ESCAPED = new Map([...ESCAPES].map(([letter, byte]) => [byte, `\\${letter}`]));
/** Bytes that are passed to one call as arguments. */
const CALL_BYTES = 8192;

/** @param {Word} word @returns {Uint8Array} */
export const bytesOf = (word) => (word instanceof Uint8Array ? word : encoder.encode(String(word)));

/** For text that is only read. @param {unknown} value */
export const textOf = (value) => (value instanceof Uint8Array ? decoder.decode(value) : String(value ?? ""));

/** @param {Uint8Array} a @param {Uint8Array} b */
export const equal = (a, b) => a.length === b.length && a.every((byte, at) => byte === b[at]);

/** @param {number} byte */
export const hex = (byte) => byte.toString(16).padStart(2, "0");

/** @param {Uint8Array[]} parts */
export function concat(parts) {
  const whole = new Uint8Array(parts.reduce((sum, part) => sum + part.length, 0));
  let at = 0;
  for (const part of parts) {
    whole.set(part, at);
    at += part.length;
  }
  return whole;
}

/** @param {Uint8Array} bytes */
export function base64(bytes) {
  let binary = "";
  for (let at = 0; at < bytes.length; at += CALL_BYTES) {
    binary += String.fromCharCode(...bytes.subarray(at, at + CALL_BYTES));
  }
  return btoa(binary);
}

/** Whether a text field shows these bytes and gives them back unchanged. @param {Uint8Array} bytes */
export const isText = (bytes) => !UNREADABLE.test(textOf(bytes));

/** What stands between double quotes. @param {Uint8Array} bytes */
export function escape(bytes) {
  /** @param {number} byte */
  const one = (byte) =>
    ESCAPED.get(byte) ?? (byte < 32 || byte > 126 ? `\\x${hex(byte)}` : String.fromCharCode(byte));
  if (!isText(bytes)) return Array.from(bytes, one).join("");
  return textOf(bytes).replace(/["\\\n\t]/g, (found) => one(found.charCodeAt(0)));
}

/** @param {string} text */
export function unescape(text) {
  const parts = text.split(/\\(x[0-9a-fA-F]{2}|.)/su).map((part, at) => {
    if (at % 2 === 0) return bytesOf(part);
    const byte = part.length === 3 ? parseInt(part.slice(1), 16) : ESCAPES.get(part);
    return byte === undefined ? bytesOf(part) : Uint8Array.of(byte);
  });
  return concat(parts);
}

/** @param {Uint8Array} bytes */
export const quote = (bytes) => `"${escape(bytes)}"`;

/** One line, in quotes if it could be mistaken otherwise. @param {Uint8Array} bytes */
export const show = (bytes) =>
  isText(bytes) && !/^$|^["\s]|\s$|[\n\t]/.test(textOf(bytes)) ? textOf(bytes) : quote(bytes);

/** The inverse of `show`. @param {string} line */
export const read = (line) => (/^".*"$/s.test(line) ? unescape(line.slice(1, -1)) : bytesOf(line));

/** The inverse of `split`. @param {Uint8Array[]} words */
export const join = (words) =>
  words.map((word) => (/[\s"']/.test(show(word)) ? quote(word) : textOf(word))).join(" ");

/** The arguments of a command line. @param {string} line @returns {Uint8Array[]} */
export function split(line) {
  const word = /([^ \t\r\n"']*)(?:"((?:\\.|[^"\\])*)"|'((?:\\'|\\(?!')|[^'\\])*)')?(?:[ \t\r\n]+|$)/sy;
  const [text, words] = [line.trimStart(), /** @type {Uint8Array[]} */ ([])];
  while (word.lastIndex < text.length) {
    const found = word.exec(text);
    if (!found) throw new Error("A quote is not closed, or is not followed by a space.");
    const [, bare, double = "", single = ""] = found;
    words.push(concat([bytesOf(bare), unescape(double), bytesOf(single.replaceAll("\\'", "'"))]));
  }
  return words;
}

/** The glob pattern of all keys with this prefix. @param {Uint8Array} prefix */
export function patternOf(prefix) {
  const special = bytesOf("*?[]\\");
  const literal = [...prefix].flatMap((byte) => (special.includes(byte) ? [...bytesOf("\\"), byte] : [byte]));
  return concat([Uint8Array.from(literal), bytesOf("*")]);
}
