// Uses the console of an empty cluster in headless Chromium, and checks every change at the server.
//
// Arguments: the node's URL and, if screenshots are wanted, their directory.
// The environment's CLIENT_MODULES is where puppeteer-core is installed, CHROMIUM the browser.

import { deepEqual as same, ok } from "node:assert/strict";
import { createRequire } from "node:module";
import { Visitor } from "./visitor.mjs";

const puppeteer = createRequire(`${process.env.CLIENT_MODULES}/`)("puppeteer-core");
const [url, shots] = process.argv.slice(2);
const MARKUP = "<img/src=x/onerror=alert(1)>";
const headers = { authorization: "Bearer pw" };
const numbers = (length) => Array.from({ length }, (_, at) => at);

async function post(path, body) {
  const response = await fetch(`${url}/redis${path}`, {
    method: "POST",
    headers,
    body: JSON.stringify(body),
  });
  const { result, error } = await response.json();
  same(error, undefined);
  return result;
}
const shop = (...words) => post("/stores/shop", words);

async function open(user, name) {
  await user.submit({ Prefix: name, Tag: "" }, "Find");
  await user.press(name);
}

async function quoting({ page }) {
  const seen = await page.evaluate(async () => {
    const { bytesOf, equal, join, read, show, split, textOf } = await import("/console/bytes.js");
    const words = ["", '"a"', "it's", " é\\n\n", "\ufeffx", "a\r\nb", "a\u00a0b", "🙂"].map(bytesOf);
    for (let byte = 0; byte < 256; byte += 1) words.push(Uint8Array.of(byte));
    const again = split(join(words));
    const lost = words.filter((word, at) => !equal(word, again[at]) || !equal(word, read(show(word))));
    return [lost, split(String.raw` a"b c" 'd\'\n' "\x41\xz\"" e\n '' `).map(textOf)];
  });
  same(seen, [[], ["ab c", "d'\\n", 'Axz"', "e\\n", ""]]);
}

async function stores(user) {
  await user.visit("Stores");
  for (const Name of ["shop", "old"]) {
    await user.press("New store");
    await user.submit({ Name, "Memory limit in the whole cluster": "64mb" }, "Create");
  }
  const row = async (name) => (await user.texts("td a")).indexOf(name);
  await user.press("Edit", await row("shop"));
  await user.submit({ "Eviction policy": "allkeys-lfu" }, "Save");
  await user.sees("allkeys-lfu", "table");
  await user.look("stores");
  await user.press("Drop", (await row("old")) - 1);
  await user.press("Drop store");
  same(await shop("STORES"), ["default", "shop"]);
  await user.press("shop");
  await user.sees("No keys found");
}

async function everyType(user) {
  const json = `{"id":9007199254740993,"html":"${MARKUP}"}`;
  for (const [Type, fields, edit, [command, ...rest], expected] of [
    ["string", { Value: MARKUP }, { Value: "é\n" }, ["GET"], "é\n"],
    ["hash", { Field: MARKUP, Value: MARKUP }, { Value: "new" }, ["HGETALL"], [MARKUP, "new"]],
    ["list", { Value: MARKUP }, { Value: "new" }, ["LRANGE", 0, -1], ["new"]],
    ["set", { Member: MARKUP }, { Member: "new" }, ["SMEMBERS"], ["new"]],
    ["zset", { Member: MARKUP }, { Score: "2.5" }, ["ZSCORE", MARKUP], "2.5"],
    [
      "stream",
      { ID: "1-1", "Fields and values": `${MARKUP} "a b"` },
      null,
      ["XRANGE", "-", "+"],
      [["1-1", [MARKUP, "a b"]]],
    ],
    ["ReJSON-RL", { Value: "[]" }, { Value: json }, ["JSON.GET"], json],
    ["MBbloom--", {}, { Item: MARKUP }, ["BF.EXISTS", MARKUP], 1],
    ["MBbloomCF", {}, { Item: MARKUP }, ["CF.EXISTS", MARKUP], 1],
  ]) {
    const Key = `${Type}:${MARKUP}`;
    await user.press("New key");
    await user.submit({ Key, Type, ...fields, "TTL in seconds": "9000", Tags: MARKUP }, "Create");
    await user.sees(Key, "#key h2");
    const [deadline, hasRows] = [await shop("PEXPIRETIME", Key), (await user.texts("#key td")).length > 0];
    if (edit && hasRows) await user.press("Edit");
    if (edit) await user.submit(edit, edit.Item ? "Add" : "Save");
    same(await shop(command, Key, ...rest), expected);
    same(
      [Type, deadline > 0, await shop("PEXPIRETIME", Key), await shop("TAG.LIST", Key)],
      [Type, true, deadline, [MARKUP]],
    );
    await user.look(Type);
    if (!hasRows) continue;
    await user.press("Remove");
    await user.press("Remove element");
    same(await shop(Type === "stream" ? "XLEN" : "EXISTS", Key), 0);
  }
  await user.press("New key");
  await user.submit({ Key: `string:${MARKUP}` }, "Create");
  await user.sees("exists already", "dialog");
  await user.look("new-key");
  await user.press("Cancel");
}

async function bytesAndAttributes(user) {
  const path = (command, rest = "") => post(`/stores/shop/${command}/%ff*${rest}`);
  await path("set", "/%00%fe%0d/TAGS/1/old/CONTENTTYPE/image%2Fpng");
  await open(user, '"\\xff*"');
  same(await user.value("Value"), "\\x00\\xfe\\r");
  await user.submit({ Value: "\\x00\\xfd" }, "Save");
  same([await path("bitfield", "/get/u16/0"), await path("object/contenttype")], [[0xfd], "image/png"]);
  await user.press("×");
  await user.press("Add tags");
  await user.submit({ Tags: '"a b"' }, "Add");
  await user.press("Change");
  await user.submit({ "TTL in seconds": "5000" }, "Save");
  same([await path("tag.list"), (await path("ttl")) > 0], [["a b"], true]);
  await path("append", "/x");
  await user.submit({ Value: "late" }, "Save");
  await user.sees("Another client has changed");
  await user.press("Delete");
  await user.press("Delete key");
  same(await path("exists"), 0);
}

async function largeValues(user) {
  await shop("SET", "text", "€ \n".repeat(14000));
  await open(user, "text");
  const first = await user.value("Value");
  await user.press("Next");
  await user.submit({ Value: "end" }, "Save");
  ok((await shop("GET", "text")) === `${first}end`);
  await shop("JSON.SET", "doc", "$", JSON.stringify({ 'a"b': ["x".repeat(70000), { n: 1 }] }));
  await open(user, "doc");
  await user.press('["a\\"b"]');
  await user.press("[1]");
  await user.submit({ Value: '{"n": 2}' }, "Save");
  same(await shop("JSON.GET", "doc", "$..n"), "[2]");
  await shop("RPUSH", "jobs", ...numbers(70).map((at) => `job ${at % 50}`));
  await open(user, "jobs");
  await user.press("Next");
  await user.press("Remove");
  await user.press("Remove element");
  await user.press("Add element");
  await user.submit({ Value: "last" }, "Add");
  same([await shop("LPOS", "jobs", "job 0", "COUNT", 0), await shop("LINDEX", "jobs", 69)], [[0], "last"]);
  await user.sees("Page 2");
  await user.look("paged");
}

/** Has another client run `rival` just before the page sends its next `command`. */
function overtake(user, command, ...rival) {
  const install = (encoded, body) => {
    const { fetch: send } = window;
    window.fetch = async (address, options) => {
      if (options?.body?.includes(encoded)) {
        window.fetch = send;
        await send(`${location.origin}/redis/stores/shop`, { method: "POST", body });
      }
      return send(address, options);
    };
  };
  return user.page.evaluate(install, btoa(command), JSON.stringify(rival));
}

async function overtakenEdits(user) {
  await shop("RPUSH", "queue", "first", "second");
  await open(user, "queue");
  await user.press("Edit");
  await overtake(user, "LSET", "LPOP", "queue");
  await user.submit({ Value: "edited" }, "Save");
  await user.sees("Another client has changed", "dialog");
  await user.press("Cancel");
  same(await shop("LRANGE", "queue", 0, -1), ["second"]);
  await shop("JSON.SET", "cart", "$", '{"n":1}');
  await open(user, "cart");
  await overtake(user, "JSON.SET", "JSON.NUMINCRBY", "cart", "$.n", 1);
  await user.submit({ Value: '{"n": 9}' }, "Save");
  await user.sees("Another client has changed");
  same(await shop("JSON.GET", "cart"), '{"n":2}');
  await shop("DEL", "queue", "cart");
}

async function findingAndInvalidating(user) {
  const [{ keyboard }, shown] = [user.page, () => user.texts(".keys .data")];
  await shop("MSET", "p1:other", 1, ...numbers(400).flatMap((at) => [`p[1]:${at}`, at]));
  await user.submit({ Prefix: "p[1]:" }, "Find");
  const found = await shown();
  for (const key of ["Tab", "ArrowDown", "Enter"]) await keyboard.press(key);
  await user.sees(found[1], "#key h2");
  await user.look("keys");
  while ((await user.texts(".toolbar > button")).includes("Next")) {
    await user.press("Next");
    found.push(...(await shown()));
  }
  same(new Set(found).size, 400);
  await user.press("Invalidate this prefix");
  await user.look("confirm");
  await keyboard.press("Enter");
  await user.settle();
  same(await shop("EXISTS", "p[1]:0"), 1, "Enter alone confirms nothing");
  await user.press("Invalidate this prefix");
  await user.press("Invalidate prefix");
  same(await shop("MGET", "p[1]:0", "p1:other"), [null, "1"]);
  await user.submit({ Prefix: "", Tag: MARKUP }, "Find");
  same((await shown()).length, 5);
  await user.press("Invalidate this tag");
  await user.press("Invalidate tag");
  await user.sees("No keys found");
}

async function manyKeys(user) {
  const shown = () => user.texts(".keys .data");
  const sessions = ["session:a:1", "session:a:2", "session:b"];
  for (const part of numbers(30)) await shop("MSET", ...numbers(10000).flatMap((at) => [`n:${part}:${at}`, 1]));
  await shop("MSET", ...sessions.flatMap((name) => [name, 1]));
  // The third SCAN waits, so that the search is seen while it runs.
  await user.page.evaluate(() => {
    const { fetch: send } = window;
    let scans = 0;
    window.fetch = async (address, options) => {
      if (options?.body?.includes(btoa("SCAN")) && ++scans === 3) await new Promise((go) => (window.go = go));
      return send(address, options);
    };
  });
  await user.submit({ Prefix: "n:29:9999", Tag: "" });
  await user.page.click(".fields button");
  await user.sees("Searched up to 300 keys");
  same(await shown(), ["n:29:9999"]);
  await user.look("searching");
  await user.page.click("#results .toolbar button");
  await user.page.evaluate(() => window.go());
  await user.sees("Next", "#results");
  same(await shown(), ["n:29:9999"]);
  await user.submit({ Prefix: "session:*" }, "Find");
  same([await shown(), await user.texts("#results .danger")], [sessions, []]);
  await user.submit({ Prefix: "*:[ab]:?" }, "Show tree");
  same(await user.texts("summary"), ["session: 2"]);
  await user.page.click("summary");
  await user.sees("a: 2", "details details");
  await user.page.click("details details summary");
  await user.press("session:a:2");
  await user.sees("session:a:2", "#key h2");
  await user.look("tree");
  await shop("DELPREFIX", "n:");
}

async function completion(user) {
  for (const [Command, offered, completed] of [
    ["hgeta", "HGETALL", "HGETALL "],
    ["zrevrangeb", "ZREVRANGEBYLEX, ZREVRANGEBYSCORE", "ZREVRANGEBY"],
    ["config  rew", "CONFIG REWRITE", "CONFIG REWRITE "],
  ]) {
    await user.submit({ Command });
    await user.sees(offered, "#completions");
    await user.page.keyboard.press("Tab");
    same(await user.value("Command"), completed);
  }
}

async function commandLine(user) {
  const { keyboard } = user.page;
  await user.visit("Command line");
  await user.enter(`rpush 'a b' "\\xff\\n" ${MARKUP}`, "(integer) 2");
  await user.enter('get "open', "A quote is not closed");
  await user.enter("multi", "OK");
  await user.enter("lrange 'a b' 0 -1", "QUEUED");
  await user.enter("exec", `1) 1) "\\xff\\n"\n   2) "${MARKUP}"`);
  await user.enter("subscribe news", "subscribe,news,1");
  await shop("PUBLISH", "news", MARKUP);
  await user.sees(`message,news,${MARKUP}`);
  await keyboard.press("Escape");
  await user.sees("(cancelled)");
  await user.enter("flushdb");
  await user.press("Cancel");
  await user.enter("select none", "no such store");
  await user.look("command-line");
  await user.enter("acl setuser ann on >pw ~* +@read +@write -@dangerous -@scripting -del db=shop", "OK");
  await user.enter("select default", "OK");
  await user.sees("default>", ".prompt");
  await keyboard.press("ArrowUp");
  await keyboard.press("ArrowUp");
  same(await user.value("Command"), "select none", "the history keeps no password");
}

async function slowLogClientsAndNodes(user) {
  await shop("CONFIG", "SET", "slowlog-log-slower-than", 0);
  const body = JSON.stringify([
    ["CLIENT", "SETNAME", MARKUP],
    ["BLPOP", "never", 0],
  ]);
  const blocked = fetch(`${url}/redis/pipeline`, { method: "POST", headers, body });
  while (!(await shop("CLIENT", "LIST")).includes(MARKUP));
  await user.visit("Slow log");
  await user.sees(`CLIENT SETNAME ${MARKUP}`);
  await user.look("slow-log");
  await user.visit("Clients");
  await user.look("clients");
  await user.submit({ Filter: MARKUP });
  await user.press("Disconnect");
  await user.press("Disconnect client");
  ok((await (await blocked).text()).includes("disconnected"));
  await user.visit("Nodes");
  await user.press("Drain", 2);
  await user.press("Drain node");
  while (!(await user.texts("td")).includes("Undrain")) await user.press("Refresh");
  await user.look("nodes");
  await user.press("Undrain");
  await user.press("Undrain node");
  while ((await user.texts("td")).includes("Undrain")) await user.press("Refresh");
}

async function limitedUser() {
  const ann = await Visitor.arrive(browser, url, "ann", shots);
  same(await ann.texts("#store option"), ["shop"]);
  same(await ann.texts("nav a:not([hidden])"), ["Keys", "Command line"]);
  await ann.press("p1:other");
  await ann.submit({ Value: "2" }, "Save");
  await ann.page.setViewport({ width: 375, height: 900 });
  same(await ann.page.evaluate(() => document.documentElement.scrollWidth), 375);
  await ann.look("phone");
  await ann.press("Delete");
  await ann.press("Delete key");
  await ann.sees("NOPERM", "dialog");
  await ann.press("Cancel");
  same(await shop("GET", "p1:other"), "2");
  await ann.page.evaluate(() => (location.hash = "keys/default"));
  await ann.sees("No permissions to access database");
}

await post("", ["ACL", "SETUSER", "default", ">pw"]);
const browser = await puppeteer.launch({
  executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium",
  args: ["--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--hide-scrollbars"],
});
try {
  const admin = await Visitor.arrive(browser, url, "default", shots);
  for (const part of [
    quoting,
    stores,
    everyType,
    bytesAndAttributes,
    largeValues,
    overtakenEdits,
    findingAndInvalidating,
    manyKeys,
    commandLine,
    completion,
    slowLogClientsAndNodes,
    limitedUser,
  ]) {
    await part(admin);
    console.log(`ok ${part.name}`);
  }
} finally {
  await browser.close();
}
