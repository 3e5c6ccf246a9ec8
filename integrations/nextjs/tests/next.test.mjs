// Builds the applications under apps/ and runs two instances of each, on different nodes.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:http";
import { resolve } from "node:path";
import { after, test } from "node:test";
import { createStore, listen, NODES, ownCluster, proxyTo, until } from "./support.mjs";

/** The applications' database. A read takes the value at once, and answers after `during` has run. */
const rows = new Map();
const row = (id) => rows.get(id) ?? rows.set(id, { id, value: "old", reads: 0 }).get(id);
const origin = await listen(createServer(async (request, response) => {
  const found = row(request.url.slice(1));
  const { value, during } = found;
  Object.assign(found, { reads: found.reads + 1, during: undefined });
  await during?.();
  response.end(value);
}));

const store = await createStore("next");
after(() => store.destroy());

function next(t, app, words, variables) {
  const env = { ...process.env, NEXT_TELEMETRY_DISABLED: "1", ORIGIN: `http://${origin}`, ...variables };
  const program = resolve("node_modules/next/dist/bin/next");
  const child = spawn(process.execPath, [program, ...words], { cwd: `apps/${app}`, env });
  t.after(() => child.kill("SIGKILL"));
  const run = { child, log: "" };
  for (const stream of [child.stdout, child.stderr]) stream.on("data", (chunk) => (run.log += chunk));
  return run;
}

async function build(t, app, variables) {
  const proxy = await proxyTo(NODES[0]);
  proxy.turn("down");
  const run = next(t, app, ["build"], { HYPERCACHE_URL: proxy.url, STAMP: "stamp", ...variables });
  assert.equal((await once(run.child, "close"))[0], 0, run.log);
  assert.doesNotMatch(run.log, /HyperCache:|Node\.js module/);
}

async function start(t, app, node, variables) {
  const proxy = await proxyTo(node);
  const words = ["start", "--hostname", "127.0.0.1", "--port", "0"];
  const run = next(t, app, words, { HYPERCACHE_URL: proxy.url, HYPERCACHE_STORE: "next", ...variables });
  await until(() => run.log.includes("Ready") || run.child.exitCode !== null);
  assert.equal(run.child.exitCode, null, run.log);
  const [base] = run.log.match(/http:\/\/127\.0\.0\.1:\d+/);
  const send = (path, options) => fetch(base + path, { headers: { origin: base }, ...options });
  const get = async (path, options) => {
    const response = await send(path, options);
    assert.equal(response.status, 200, run.log);
    return (await response.text()).match(/<output>(.*?)<\/output>/)?.[1];
  };
  // Next.js responds before it invalidates, so this waits until a key with the same tag has gone.
  const revalidate = async (what, route = "/revalidate") => {
    const tag = what.tag ?? `_N_T_${what.path}${what.type ? `/${what.type}` : ""}`;
    await store.sendCommand(["SET", "canary", "", "TAGS", "1", tag]);
    await get(route, { method: "POST", body: JSON.stringify(what) });
    await until(async () => (await store.get("canary")) === null);
  };
  return Object.assign(run, { proxy, send, get, revalidate });
}

async function isStored(tag, prefix) {
  for (let cursor = "0", keys; ; ) {
    [cursor, keys] = await store.sendCommand(["TAG.KEYS", tag, cursor]);
    if (keys.some((key) => key.startsWith(prefix))) return true;
    if (cursor === "0") return false;
  }
}

/** Has `a` cache a new row, changes the row, and checks that `b` serves what `a` cached. */
async function share(a, b, route) {
  const data = row(`row${rows.size}`);
  const path = `${route}/${data.id}`;
  assert.equal(await a.get(path), "old");
  await until(() => isStored(data.id, ["/isr", "/static"].includes(route) ? "next:page:" : "next:"));
  const { reads } = data;
  data.value = "new";
  assert.deepEqual([await b.get(path), data.reads], ["old", reads]);
  return { tag: data.id, path };
}

async function revalidates(t, a, b, route) {
  for (const [name, request] of Object.entries({
    "revalidateTag": ({ tag }) => ({ tag }),
    "revalidatePath": ({ path }) => ({ path }),
    "revalidatePath of a layout": () => ({ path: route, type: "layout" }),
  })) {
    await t.test(`${route}: ${name} through one instance is seen by the other`, async () => {
      const entry = await share(a, b, route);
      await a.revalidate(request(entry));
      assert.equal(await b.get(entry.path), "new");
    });
  }
  await t.test(`${route}: with a profile, the other serves it stale and refreshes it`, async () => {
    const { tag, path } = await share(a, b, route);
    await a.revalidate({ tag, profile: "max" });
    assert.equal(await b.get(path), "old");
    await until(async () => (await b.get(path)) === "new" && (await a.get(path)) === "new");
  });
  await t.test(`${route}: a slow render cannot put old data back`, async () => {
    const data = row(`row${rows.size}`);
    data.during = () => b.revalidate({ tag: Object.assign(data, { value: "new" }).id });
    await a.get(`${route}/${data.id}`);
    assert.equal(data.value, "new");
    assert.equal(await b.get(`${route}/${data.id}`), "new");
    await until(async () => (await a.get(`${route}/${data.id}`)) === "new");
  });
}

const evictPages = () => store.sendCommand(["DELPREFIX", "next:page:"]);

async function servesTheBuild(t, app, paths, variables) {
  await t.test("pages that only the build can render survive an eviction and an outage", async (t) => {
    const c = await start(t, app, NODES[2], variables);
    const check = async () => {
      for (const path of [...paths, ...paths]) assert.equal(await c.get(path), "stamp", path);
    };
    await check();
    for (const more of [{}, { "next-router-prefetch": "1", "next-router-segment-prefetch": "/_tree" }]) {
      const { status, headers } = await c.send(paths[0], { headers: { rsc: "1", ...more } });
      assert.deepEqual([status, headers.get("content-type")], [200, "text/x-component"]);
    }
    await evictPages();
    await check();
    c.proxy.turn("down");
    await check();
    assert.doesNotMatch(c.log, /STAMP is not set/);
  });
}

async function replacesTheBuild(t, a, b, variables) {
  for (const id of ["early", "foreign", "replaced", "aged", "menu"]) row(id).value = "new";
  await t.test("a prerendered page with a tag is served while it cannot be rendered again", async (t) => {
    const c = await start(t, "classic", NODES[2], variables);
    for (let round = 0; round < 2; round++) {
      assert.equal(await c.get("/stamped-tagged"), "stamp");
      await until(() => isStored("stamped", "next:page:"));
      assert.equal(await c.get("/stamped-tagged"), "stamp");
      await evictPages();
    }
  });
  await t.test("a prerendered page is revalidated, before or after its first request", async () => {
    await a.revalidate({ tag: "early" });
    assert.equal(await b.get("/isr/early"), "new");
    assert.equal(await b.get("/listed/1"), "old");
    for (const path of ["/listed/0", "/listed/1"]) {
      await a.revalidate({ path });
      assert.equal(await b.get(path), "new");
    }
  });
  await t.test("a prerendered page that was replaced does not come back", async () => {
    await a.get("/api/refresh?path=/props/replaced");
    await store.sendCommand(["TAG.INVALIDATE", "foreign"]);
    for (const path of ["/props/replaced", "/props/aged", "/isr/foreign"]) {
      await until(async () => (await a.get(path)) === "new");
      await evictPages();
      assert.equal(await b.get(path), "new", path);
    }
  });
  await t.test("a prerendered page is rendered again if its revalidation is trimmed or lost", async (t) => {
    await a.revalidate({ path: "/listed/2" });
    const score = (await store.zScore("next:outdated", "latest")) + 1;
    await store.zAdd("next:outdated", Array.from({ length: 10_000 }, (_, n) => ({ score, value: `${n}` })));
    await a.revalidate({ path: "/listed/3" });
    assert.equal(await store.zScore("next:outdated", "tag:_N_T_/listed/2"), null);
    const c = await start(t, "classic", NODES[2], variables);
    await until(async () => (await c.get("/listed/2")) === "new");
    await store.del("next:outdated");
    await until(async () => (await b.get("/listed/3")) === "new");
  });
}

test("ISR, fetch, unstable_cache and the Pages Router", async (t) => {
  const first = { NEXT_DEPLOYMENT_ID: "first" };
  await build(t, "classic", first);
  await t.test("40 pages of a build load their shared data once", () => assert.equal(row("menu").reads, 1));
  const [a, b] = await Promise.all([0, 1].map((n) => start(t, "classic", NODES[n], first)));
  await servesTheBuild(t, "classic", ["/", "/stamped-route", "/stamped-props"], first);
  await replacesTheBuild(t, a, b, first);
  for (const route of ["/isr", "/data"]) await revalidates(t, a, b, route);
  await t.test("middleware runs, and edge routes share and revalidate data", async () => {
    assert.equal(await a.get("/guarded"), "middleware");
    const { tag, path } = await share(a, b, "/edge");
    await a.revalidate({ tag }, path);
    assert.equal(await b.get(path), "new");
  });
  await t.test("pages are renewed by res.revalidate() and by time", async () => {
    for (const id of ["asked", "timed"]) {
      assert.equal(await a.get(`/props/${id}`), "old");
      row(id).value = "new";
    }
    assert.equal(await b.get("/props/asked"), "old");
    await a.get("/api/refresh?path=/props/asked");
    assert.deepEqual([await b.get("/props/asked"), row("asked").reads], ["new", 2]);
    await until(async () => (await b.get("/props/timed")) === "new");
  });
  await t.test("a revalidation survives the death of the node, with TLS and a password", async (t) => {
    const nodes = await ownCluster(t, "--tls", "--requirepass=pw", `--cluster-secret=${"s".repeat(32)}`);
    const [c, d] = await Promise.all(nodes.slice(0, 2).map((node) => start(t, "classic", NODES[0], {
      ...first,
      DISCOVER: "yes",
      HYPERCACHE_URL: `rediss://:pw@${node.tls}`,
      HYPERCACHE_STORE: "",
      NODE_EXTRA_CA_CERTS: node.certificate,
    })));
    await until(async () => (await c.send("/isr/killed")).headers.get("x-nextjs-cache") === "HIT");
    row("killed").value = "new";
    assert.equal(await d.get("/isr/killed"), "old");
    process.kill(nodes[0].pid, "SIGKILL");
    await c.get("/revalidate", { method: "POST", body: JSON.stringify({ tag: "killed" }) });
    await until(() => /moved from|an invalidation failed/.test(c.log));
    assert.doesNotMatch(c.log, /an invalidation failed/);
    await until(async () => (await d.get("/isr/killed")) === "new");
  });
  await t.test("a hung node costs one timeout, and no revalidation", async (t) => {
    const c = await start(t, "classic", NODES[2], { ...first, DISCOVER: "yes", TIMEOUT_MS: "3000" });
    const { tag, path } = await share(c, b, "/isr");
    c.proxy.turn("silent");
    for (let request = 0; request < 3; request++) assert.equal(await c.get(path), "old");
    assert.equal(c.log.match(/moved from/g).length, 1, c.log);
    await c.revalidate({ tag });
    assert.equal(await b.get(path), "new");
  });
  await t.test("a route handler's revalidation is delivered after an outage", async (t) => {
    const c = await start(t, "classic", NODES[2], first);
    const { tag, path } = await share(c, b, "/isr");
    c.proxy.turn("down");
    await c.get("/revalidate", { method: "POST", body: JSON.stringify({ tag }) });
    await until(() => c.log.includes("an invalidation failed"));
    c.proxy.turn("up");
    await until(async () => (await b.get(path)) === "new");
  });
  await t.test("another build does not serve these pages", async () => {
    await a.get("/isr/built");
    assert.equal((await b.send("/isr/built")).headers.get("x-nextjs-cache"), "HIT");
    assert.doesNotMatch(a.log + b.log, /Error/);
    const second = { NEXT_DEPLOYMENT_ID: "second" };
    const { reads } = row("menu");
    await build(t, "classic", second);
    assert.equal(row("menu").reads, reads + 1);
    const c = await start(t, "classic", NODES[2], second);
    assert.match(await (await c.send("/isr/built")).text(), /dpl=second/);
  });
});

test('"use cache" with Cache Components', async (t) => {
  await build(t, "components");
  const [a, b] = await Promise.all([0, 1].map((n) => start(t, "components", NODES[n])));
  await servesTheBuild(t, "components", ["/stamped"]);
  for (const route of ["/static", "/partial"]) await revalidates(t, a, b, route);
  const [action] = (await (await a.send("/static/built")).text()).match(/\$ACTION_ID_\w+/);
  const update = (tag) => {
    const body = new FormData();
    body.set(action, "");
    body.set("tag", tag);
    return { method: "POST", body };
  };
  await t.test("updateTag in a Server Action is seen by both", async () => {
    const { tag, path } = await share(a, b, "/static");
    assert.deepEqual([await a.get(path, update(tag)), await b.get(path)], ["new", "new"]);
  });
  await t.test("the other instance serves the segments of a page", async () => {
    const headers = { "rsc": "1", "next-router-prefetch": "1", "next-router-segment-prefetch": "/_tree" };
    await a.send("/static/prefetched", { headers });
    await until(() => isStored("prefetched", "next:page:"));
    const response = await b.send("/static/prefetched", { headers });
    assert.deepEqual([response.status, response.headers.get("x-nextjs-cache")], [200, "HIT"]);
    assert.match(await response.text(), /"static"/);
  });
  await t.test("an empty fallback shell brings no data of the build back", async () => {
    row("layout").value = "new";
    await a.revalidate({ tag: "layout" });
    assert.match(await (await b.send("/static/unseen")).text(), /<h1>new</);
  });
  await t.test("an outage gives logged misses, and fails an invalidation", async () => {
    const { tag, path } = await share(a, b, "/static");
    assert.doesNotMatch(a.log + b.log, /Error/);
    const untouched = await share(a, b, "/partial");
    a.proxy.turn("down");
    assert.equal(await a.get(path), "new");
    assert.equal((await a.send(path, update(tag))).status, 500);
    await until(() => a.log.includes("a read failed") && a.log.includes("an invalidation failed"));
    a.proxy.turn("up");
    await until(async () => (await a.get(untouched.path)) === "old");
  });
});
