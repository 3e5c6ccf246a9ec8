// node-redis's JSON client through one node of a cluster, in RESP2 and RESP3.
//
// Arguments: the RESP port to connect to, and the RESP port of another node of the same cluster.
// The environment's CLIENT_MODULES is the directory that node-redis is installed in.
// Prints one line per check; the exit code is non-zero when one fails.

import console from "node:console";
import { createRequire } from "node:module";
import process from "node:process";
import { isDeepStrictEqual } from "node:util";

const { createClient } = createRequire(`${process.env.CLIENT_MODULES}/`)("redis");
const ports = process.argv.slice(2).map(Number);
const DOCUMENT = { name: "Zoë", n: 1, on: true, tags: ["a"], sub: { n: 2.5 } };

function check(name, seen, expected) {
  const holds = isDeepStrictEqual(seen, expected);
  console.log(holds ? `ok ${name}` : `FAIL ${name}: ${JSON.stringify(seen)}`);
  if (!holds) process.exit(1);
}

async function oneKey(json, other, key) {
  check("set", await json.set(key, "$", DOCUMENT), "OK");
  check("set if missing", await json.set(key, "$.n", 0, { condition: "NX" }), null);
  check("get through another node", await other.get(key), DOCUMENT);
  check("get of two paths", await json.get(key, { path: ["$.n", "$.x"] }), { "$.n": [1], "$.x": [] });
  check("type", await json.type(key, { path: "$..n" }), ["integer", "number"]);
  check("numIncrBy", await json.numIncrBy(key, "$..n", 2), [3, 4.5]);
  check("numMultBy", await json.numMultBy(key, "$..n", 2), [6, 9]);
  check("toggle", await json.toggle(key, "$.on"), [0]);
  check("strAppend", await json.strAppend(key, "!", { path: "$.name" }), [5]);
  check("strLen", await json.strLen(key, { path: ".name" }), 5);
  check("arrAppend", await json.arrAppend(key, "$.tags", "b", { c: null }), [3]);
  check("arrInsert", await json.arrInsert(key, ".tags", 0, 7), 4);
  check("arrIndex", await json.arrIndex(key, "$.tags", "b"), [2]);
  check("arrPop", await json.arrPop(key, { path: "$.tags" }), [{ c: null }]);
  check("arrTrim", await json.arrTrim(key, "$.tags", 0, 1), [2]);
  check("arrLen", await json.arrLen(key, { path: ".tags" }), 2);
  check("merge", await json.merge(key, "$", { on: null, sub: { m: 1 } }), "OK");
  check("objKeys", await json.objKeys(key), ["name", "n", "tags", "sub"]);
  check("objLen", await json.objLen(key, { path: "$.sub" }), [2]);
  check("debugMemory", (await json.debugMemory(key)) > 0, true);
  check("clear", await json.clear(key, { path: "$.tags" }), 1);
  check("del", await json.del(key, { path: "$..n" }), 2);
  check("result", await other.get(key), { name: "Zoë!", tags: [], sub: { m: 1 } });
  check("forget", await json.forget(key), 1);
}

async function manyKeys(client, other, base) {
  const keys = Array.from({ length: 12 }, (_, index) => `${base}:${index}`);
  check("mSet", await client.json.mSet(keys.map((key) => ({ key, path: "$", value: [key] }))), "OK");
  check("mGet", await other.mGet([...keys, base], "[0]"), [...keys, null]);
  const transaction = keys.reduce((multi, key) => multi.json.arrAppend(key, "$", 1), client.multi());
  check("transaction", await transaction.exec(), keys.map(() => [2]));
}

for (const RESP of [2, 3]) {
  const connect = (port) => createClient({ url: `redis://127.0.0.1:${port}`, RESP }).connect();
  const [client, other] = await Promise.all(ports.map(connect));
  const base = `node-redis:json:${ports[0]}:${RESP}`;
  await oneKey(client.json, other.json, base);
  await manyKeys(client, other.json, base);
  client.destroy();
  other.destroy();
}
