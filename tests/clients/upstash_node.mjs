// @upstash/redis and @upstash/ratelimit, unmodified. The examples in the package's reference run too.
//
// Arguments: the token, then the base URL on each of three nodes.
// The environment's CLIENT_MODULES is the directory that the SDKs are installed in.

import assert from "node:assert/strict";
import { readFileSync, readdirSync } from "node:fs";
import { createRequire } from "node:module";

const require = createRequire(`${process.env.CLIENT_MODULES}/`);
const { Redis } = require("@upstash/redis");
const { Ratelimit } = require("@upstash/ratelimit");
const [token, ...urls] = process.argv.slice(2);
const connect = (url, options) => new Redis({ url, token, enableTelemetry: false, ...options });
const REFERENCE = `${process.env.CLIENT_MODULES}/node_modules/@upstash/redis/docs/commands`;
/** HyperCache has no arrays, and the examples of subscriptions never end. */
const NOT_RUN = /^array\/|subscribe/;
/** These have arguments that Redis refuses too. */
const MISTAKEN = /hincrbyfloat|json\/(arrappend|arrindex|arrinsert|strappend)|zlexcount|zremrangebylex/;
/** Every example runs, or those of every so many commands. */
const STEP = Number(process.env.EXAMPLES_STEP ?? 1);
/** What Redis answers too, where an example needs a key, group or script that it does not create. */
const UNPREPARED = /NOGROUP|NOSCRIPT|no such key|not found|does(n't| not) exist|at the root|key to exist/;
/** So long that no test meets the end of one. */
const WINDOW = "100000 d";

function check(name, seen, expected) {
  assert.deepEqual(seen, expected, `${name}: ${JSON.stringify(seen)}`);
  console.log(`ok ${name}`);
}

async function scanWithTypes(redis) {
  const keys = Array.from({ length: 1000 }, (_, at) => [`typed:${at}`, at % 2 ? "set" : "string"]);
  await Promise.all(keys.map(([key, type]) => (type === "set" ? redis.sadd(key, 1) : redis.set(key, 1))));
  const found = {};
  let cursor = "0";
  do {
    const options = { match: "typed:*", count: 20, withType: true };
    const [[, inMulti]] = await redis.multi().scan(cursor, options).exec();
    const [next, page] = await redis.scan(cursor, options);
    for (const { key, type } of [...page, ...inMulti]) found[key] = type;
    cursor = next;
  } while (cursor !== "0");
  check("scan with types", found, Object.fromEntries(keys));
}

async function types(redis, other) {
  await redis.flushdb();
  check("set", await redis.set("user", { name: "Zoë 🙂" }, { ex: 1000 }), "OK");
  check("get through another node", await other.get("user"), { name: "Zoë 🙂" });
  await redis.mset({ a: "OK", b: 1.5, c: true, d: "" });
  check("mget", await other.mget("a", "b", "c", "d", "e"), ["OK", 1.5, true, "", null]);
  await redis.zadd("scores", { score: 1, member: "x" }, { score: 2.5, member: "y" });
  check("sorted set", await other.zrange("scores", 0, -1, { withScores: true }), ["x", 1, "y", 2.5]);
  await redis.hset("hash", { name: "joe", age: 3 });
  check("hash", await other.hgetall("hash"), { name: "joe", age: 3 });
  await redis.xadd("stream", "1-1", { a: "b" });
  check("stream", await other.xrange("stream", "-", "+"), { "1-1": { a: "b" } });
  await redis.json.set("doc", "$", { list: [1] });
  check("JSON", await other.json.get("doc", "$.list"), [[1]]);
  check("automatic pipeline", await Promise.all([redis.sadd("s", 1), redis.lpush("l", 1, 2)]), [1, 2]);
  check("pipeline", await redis.pipeline().set("n", 1).incr("n").type("n").exec(), ["OK", 2, "string"]);
  check("transaction", await redis.multi().incr("n").set("m", 1).spop("s").exec(), [3, "OK", 1]);
  const kept = await redis.pipeline().lpop("n").get("n").exec({ keepErrors: true });
  check("an error in a pipeline", [kept[0].error.split(" ")[0], kept[1].result], ["WRONGTYPE", 3]);
  await assert.rejects(redis.lpop("n"), /WRONGTYPE/);
  const script = redis.createScript("return {redis.call('get', KEYS[1]), ARGV[1]}");
  check("script", await script.exec(["n"], ["x"]), [3, "x"]);
  const code = "\n#!lua name=own\nredis.register_function('seven', function() return 7 end)";
  await redis.functions.load({ code, replace: true });
  check("a library after an empty line", await redis.functions.call("seven", [], []), 7);
  await redis.exec(["SET", "tagged", "v", "TAGS", 1, "t"]);
  await other.exec(["TAG.INVALIDATE", "t"]);
  check("commands that the SDK does not know", await redis.get("tagged"), null);
  await scanWithTypes(redis);
}

async function subscriptions(redis, other) {
  for (const [how, name, kind] of [
    ["subscribe", "news/1", "message"],
    ["psubscribe", "news*", "pmessage"],
  ]) {
    const subscriber = redis[how]([name]);
    const next = (type) => new Promise((resolve) => subscriber.on(type, resolve));
    check(how, await next(how), 1);
    for (const sent of [{ text: "a,b" }, "two\nlines"]) {
      const [{ channel, message }] = await Promise.all([next(kind), other.publish("news/1", sent)]);
      check(kind, [channel, message], ["news/1", sent]);
    }
    await subscriber.unsubscribe();
  }
}

async function rateLimits(clients) {
  for (const name of ["fixedWindow", "slidingWindow", "tokenBucket"]) {
    const options = {
      prefix: name,
      ephemeralCache: false,
      timeout: 0,
      analytics: true,
      dynamicLimits: true,
      enableTelemetry: false,
    };
    const limits = clients.map(
      (redis) => new Ratelimit({ redis, limiter: Ratelimit[name](5, WINDOW, 5), ...options }),
    );
    const answers = await Promise.all(Array.from({ length: 12 }, (_, at) => limits[at % 3].limit("ann")));
    await Promise.all(answers.map((it) => it.pending));
    check(`${name}: of 12 through three nodes`, answers.filter((it) => it.success).length, 5);
    check(`${name}: analytics`, (await clients[0].keys(`${name}:events:*`)).length > 0, true);
    await limits[0].resetUsedTokens("ann");
    check(`${name}: reset`, (await limits[1].getRemaining("ann")).remaining, 5);
    check(`${name}: blockUntilReady`, (await limits[2].blockUntilReady("ann", 30000)).remaining, 4);
    await limits[0].setDynamicLimit({ limit: 2 });
    check(`${name}: dynamic limit`, (await limits[1].limit("bob")).limit, 2);
  }
}

/** The server must accept every example. Those in TypeScript, or with undefined names, cannot run. */
async function examples(clients) {
  const AsyncFunction = examples.constructor;
  const files = readdirSync(REFERENCE, { recursive: true }).filter(
    (it) => it.endsWith(".mdx") && !NOT_RUN.test(it) && !MISTAKEN.test(it),
  );
  const [counts, refused] = [{ ran: 0, unprepared: 0, fragments: 0 }, []];
  for (const [at, file] of files
    .sort()
    .filter((_, at) => at % STEP === 0)
    .entries()) {
    const section = readFileSync(`${REFERENCE}/${file}`, "utf8").split(/<\/?RequestExample>/)[1] ?? "";
    const redis = clients[at % clients.length];
    for (const [, code] of section.matchAll(/```ts.*\n([^]*?)```/g)) {
      await redis.flushdb();
      try {
        await new AsyncFunction("redis", "console", code)(redis, { log() {} });
        counts.ran += 1;
      } catch (error) {
        if (error instanceof SyntaxError || error instanceof ReferenceError) counts.fragments += 1;
        else if (UNPREPARED.test(error.message)) counts.unprepared += 1;
        else refused.push(`${file}: ${error.message}`);
      }
    }
  }
  console.log(`examples of @upstash/redis: ${JSON.stringify(counts)}`);
  check("documented examples", [refused, counts.ran > 150 / STEP], [[], true]);
}

const forms = [
  {},
  { responseEncoding: "base64" },
  { responseEncoding: "base64", enableAutoPipelining: false },
];
const clients = urls.map((url, at) => connect(url, forms[at]));
for (const [at, redis] of clients.entries()) await types(redis, clients[(at + 1) % clients.length]);
await assert.rejects(connect(urls[0], { token: "wrong" }).ping(), /WRONGPASS/);
await subscriptions(clients[1], clients[2]);
await rateLimits(clients);
await examples(clients);
