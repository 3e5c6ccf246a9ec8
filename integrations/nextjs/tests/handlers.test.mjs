// The installed handlers against a cluster, called as Next.js calls them, in orders that it is hard to cause.
import assert from "node:assert/strict";
import { mkdirSync, writeFileSync } from "node:fs";
import { text } from "node:stream/consumers";
import { after, afterEach, beforeEach, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { createCacheHandler, createUseCacheHandler } from "hypercache-nextjs";
import { createStore, NODES, ownCluster, PATIENCE_MS, proxyTo, until } from "./support.mjs";

const store = await createStore("handlers");
const errors = [];
after(() => store.destroy());
beforeEach(() => store.flushDb());
afterEach(() => assert.deepEqual(errors.splice(0), []));

function instance(url, { build = "one", ...more } = {}) {
  mkdirSync(`builds/${build}`, { recursive: true });
  writeFileSync(`builds/${build}/BUILD_ID`, build);
  const onError = (error) => errors.push(error.message);
  const options = { url, store: "handlers", timeoutMs: PATIENCE_MS, onError, ...more };
  const Handler = createCacheHandler(options);
  const serverDistDir = `builds/${build}/server`;
  const request = (_requestHeaders) => new Handler({ serverDistDir, _requestHeaders });
  return { request, functions: createUseCacheHandler(options) };
}
const pair = () => [instance(NODES[0]), instance(NODES[1])];

const now = () => performance.timeOrigin + performance.now();
const PAGE = { kind: "APP_PAGE" };
const FOREVER = { cacheControl: { revalidate: false } };
const page = (html, tags = ["t"]) => ({ ...PAGE, html, headers: { "x-next-cache-tags": tags.join() } });
const result = (body, more) => ({
  value: new Blob([body]).stream(), tags: [], timestamp: now(), stale: 9, revalidate: 600, expire: 900,
  ...more,
});

// Each reads one kind of entry, and returns what Next.js would make of it and a way to store a new one.
const READERS = {
  async page(app, { tags, headers, revalidate = false } = {}) {
    const handler = app.request(headers);
    const entry = await handler.get("k", PAGE);
    const isStale = entry?.lastModified + (entry?.cacheControl.revalidate || Infinity) * 1000 < now();
    const save = (html) => handler.set("k", page(html, tags), { cacheControl: { revalidate } });
    return { value: entry?.value.html, isStale, save };
  },
  async data(app, { tags = ["t"], path = "/a", revalidate = 600 } = {}) {
    const handler = app.request();
    const entry = await handler.get("k", { kind: "FETCH", tags, softTags: [`_N_T_${path}`], revalidate });
    const save = (data) => handler.set("k", { kind: "FETCH", data, revalidate }, { fetchCache: true, tags });
    return { value: entry?.value.data, isStale: entry?.lastModified + revalidate * 1000 < now(), save };
  },
  async function({ functions }, { tags = ["t"], path = "/a", revalidate = 600 } = {}) {
    const entry = await functions.get("k", [`_N_T_${path}`]);
    const timestamp = now();
    const save = (body) => functions.set("k", Promise.resolve(result(body, { tags, timestamp, revalidate })));
    return { value: entry && (await text(entry.value)), isStale: entry?.revalidate < 0, save };
  },
};

for (const [kind, read] of Object.entries(READERS)) {
  const put = async (app, value, options) => (await read(app, options)).save(value);
  const expect = async (app, value, options) => assert.equal((await read(app, options)).value, value);

  test(`${kind}: shared in the store until its tag is invalidated, however long that is`, async () => {
    const [a, b] = pair();
    const options = { tags: ["é".repeat(600)] };
    await put(a, "one", options);
    assert.equal((await store.keys(`next:${kind}:*`)).length, 1);
    await b.request().revalidateTag("another");
    await expect(b, "one", options);
    await b.functions.updateTags(options.tags);
    await expect(a, undefined, options);
  });

  test(`${kind}: stale after its time, and after an invalidation with a profile`, async () => {
    const [a, b] = pair();
    await put(a, "one", { revalidate: 0.05 });
    await until(async () => (await read(a)).isStale);
    await put(a, "two");
    await b.request().revalidateTag("t", { expire: 0xfffffffe });
    const [holder, other] = [await read(a), await read(b)];
    assert.deepEqual([holder.value, holder.isStale, other.value], ["two", true, "two"]);
    if (kind !== "page") assert(other.isStale);
    await holder.save("three");
    await other.save("late");
    await expect(b, "three");
    await b.request().revalidateTag("t", { expire: 0 });
    await expect(a, undefined);
  });

  test(`${kind}: a slow render stores nothing, even if its process has a newer lease`, async () => {
    const app = instance(NODES[0], { leaseMs: 1 });
    const slow = await read(app);
    await instance(NODES[1]).request().revalidateTag("t");
    await store.sendCommand(["DELPREFIX", `next:${kind}:`]);
    const next = await read(app);
    await slow.save("old");
    await next.save("new");
    await expect(app, "new");
  });

  test(`${kind}: a render that an invalidation overtakes stores nothing`, async () => {
    const [a, b] = pair();
    const slow = await read(a);
    await b.request().revalidateTag("t");
    await slow.save("old");
    await expect(b, undefined);
  });

  test(`${kind}: a render takes over the lease of one that failed, and others can wait for it`, async () => {
    const app = instance(NODES[0]);
    await read(app);
    await Promise.all([expect(instance(NODES[1], { waitMs: PATIENCE_MS }), "one"), put(app, "one")]);
  });

  test(`${kind}: an unreadable entry is reported and replaced`, async () => {
    const [a, b] = pair();
    await put(a, "one");
    await store.set((await store.keys(`next:${kind}:*`))[0], "junk", { KEEPTTL: true });
    await put(b, "two");
    assert.match(errors.pop(), /unreadable/);
    await expect(a, "two");
  });

  if (kind === "page") continue;

  test(`${kind}: revalidatePath reaches what another path stored, even after an eviction`, async () => {
    const [a, b] = pair();
    const slow = await read(a);
    await b.request().revalidateTag("_N_T_/b");
    await slow.save("old");
    await expect(b, "old", { path: "/c" });
    await expect(b, undefined, { path: "/b" });
    await put(b, "new", { path: "/b" });
    await expect(a, "new", { path: "/b" });
    await b.request().revalidateTag("_N_T_/b");
    await store.del("next:paths");
    await expect(a, undefined, { path: "/b" });
  });
}

test("the record of paths is bounded, and trimming it loses no revalidation", async () => {
  const [a] = pair();
  await (await READERS.data(a)).save("old");
  await a.request().revalidateTag("_N_T_/a");
  const score = (await store.zScore("next:paths", "latest")) + 1;
  await store.zAdd("next:paths", Array.from({ length: 9999 }, (_, n) => ({ score, value: `_N_T_/${n}` })));
  await a.request().revalidateTag("_N_T_/b");
  assert.equal(await store.zCard("next:paths"), 10_002);
  assert.equal(await store.zScore("next:paths", "_N_T_/a"), null);
  assert.equal((await READERS.data(a)).value, undefined);
});

test("Buffers, Maps, images and missing pages come back as they were", async () => {
  const [a, b] = pair();
  const bytes = Buffer.from([0, 255, 128]);
  const segments = { ...page("é"), rscData: bytes, segmentData: new Map([["/_tree", bytes]]) };
  for (const [key, value] of Object.entries([segments, { kind: "IMAGE", buffer: bytes }, null])) {
    const [handler, context] = [a.request(), { kind: value?.kind ?? "PAGES", ...FOREVER }];
    assert.equal(await handler.get(key, context), null);
    await handler.set(key, value, context);
    assert.deepEqual((await b.request().get(key, context)).value, value);
  }
});

test("builds share data but no pages", async () => {
  const [old, next] = [instance(NODES[0]), instance(NODES[1], { build: "two" })];
  for (const [read, seen] of [[READERS.page, undefined], [READERS.data, "one"]]) {
    await (await read(old)).save("one");
    assert.equal((await read(next)).value, seen);
  }
});

test("a prefetch of a stale page neither keeps a lease nor ends that of a render", async () => {
  const [a, b] = pair();
  const prefetch = { headers: { "next-router-prefetch": "1" } };
  await (await READERS.page(a)).save("one");
  await a.request().revalidateTag("t", {});
  await READERS.page(a, prefetch);
  const render = await READERS.page(b);
  await READERS.page(b, prefetch);
  await render.save("two");
  assert.equal((await READERS.page(a)).value, "two");
});

test("a page stored through another handler of its request has that request's lease", async () => {
  const [a, b] = pair();
  const slow = a.request();
  await READERS.page(a);
  await store.sendCommand(["DELPREFIX", "next:page:"]);
  const next = a.request();
  await READERS.page(a);
  await slow.set("k", page("old"), FOREVER);
  await next.set("k", page("new"), FOREVER);
  assert.equal((await READERS.page(b)).value, "new");
});

test("res.revalidate() voids a render that is under way", async () => {
  const [a, b] = pair();
  const slow = await READERS.page(a);
  await (await READERS.page(b, { headers: { "x-prerender-revalidate": "secret" } })).save("new");
  await slow.save("old");
  assert.equal((await READERS.page(a)).value, undefined);
});

test("a broken stream frees its lease, and a read waits for a pending write", async () => {
  const [a, b] = pair();
  await READERS.function(a);
  const value = new ReadableStream({ pull: (controller) => controller.error(new Error("broken")) });
  await a.functions.set("k", Promise.resolve(result("", { value })));
  assert.match(errors.pop(), /broken/);
  const [, found] = await Promise.all([(await READERS.function(b)).save("one"), READERS.function(b)]);
  assert.equal(found.value, "one");
});

for (const state of ["down", "silent"]) {
  test(`a node that is ${state} gives logged misses and failed invalidations, until it is back`, async () => {
    const proxy = await proxyTo(NODES[0]);
    const app = instance(proxy.url, { timeoutMs: 300, discover: false });
    const isServed = async () => (await READERS.page(app)).value === "one";
    await (await READERS.page(instance(NODES[1]))).save("one");
    await until(isServed);
    proxy.turn(state);
    const miss = await READERS.page(app);
    assert.equal(miss.value, undefined);
    assert.match(errors.pop(), /a read failed/);
    await assert.rejects(app.request().revalidateTag("another"), /an invalidation failed/);
    proxy.turn("up");
    await until(isServed);
    await miss.save("without a lease");
    await until(isServed);
    errors.length = 0;
  });
}

for (const state of ["down", "silent"]) {
  test(`a node that is ${state} is tried once, and a discovered member takes over`, async () => {
    const proxy = await proxyTo(NODES[0]);
    const app = instance(proxy.url, { timeoutMs: 1000 });
    await (await READERS.page(app)).save("one");
    proxy.turn(state);
    // An idle connection is replaced, so that the next command meets the new state.
    await sleep(50);
    assert.equal((await READERS.page(app)).value, "one");
    await app.request().revalidateTag("t");
    assert.equal((await READERS.page(instance(NODES[1]))).value, undefined);
    assert.match(errors.pop(), /moved from/);
  });
}

test("a handler that has sent nothing uses the members that the other discovered", async () => {
  const proxy = await proxyTo(NODES[0]);
  const app = instance(proxy.url);
  await (await READERS.page(app)).save("one");
  proxy.turn("down");
  await app.functions.updateTags(["t"]);
  assert.equal((await READERS.page(instance(NODES[1]))).value, undefined);
  assert.match(errors.pop(), /moved from/);
});

test("a process starts while its first node is down", async () => {
  const proxy = await proxyTo(NODES[0]);
  proxy.turn("down");
  await (await READERS.page(instance(NODES[1]))).save("one");
  for (const url of [[proxy.url, NODES[1]], `${proxy.url}, ${NODES[1]}`]) {
    assert.equal((await READERS.page(instance(url))).value, "one");
    assert.match(errors.pop(), /moved from/);
  }
});

test("another server at an advertised address confirms no invalidation", async (t) => {
  const [node] = await ownCluster(t, `--cluster-announce-port=${new URL(NODES[0]).port}`);
  const proxy = await proxyTo(`redis://${node.resp}`);
  const app = instance(proxy.url, { store: "" });
  await app.request().revalidateTag("t");
  proxy.turn("down");
  await assert.rejects(app.request().revalidateTag("t"), /an invalidation failed/);
});

test("a user who may not discover is served", async () => {
  await store.sendCommand(["ACL", "SETUSER", "plain", "on", ">a,b", "~*", "+@all", "-sentinel"]);
  const app = instance(NODES[0].replace("//", "//plain:a,b@"));
  await (await READERS.page(app)).save("one");
  assert.equal((await READERS.page(app)).value, "one");
  assert.match(errors.pop(), /discovery failed/);
});

test("revalidateTag and res.revalidate() fail in an outage, and are delivered after it", async () => {
  const proxy = await proxyTo(NODES[0]);
  const app = instance(proxy.url, { discover: false });
  await (await READERS.data(app)).save("one");
  await (await READERS.page(app, { tags: ["another"] })).save("one");
  proxy.turn("down");
  await assert.rejects(app.request().revalidateTag("t"), /will be retried.*"t"/);
  const asked = await READERS.page(app, { headers: { "x-prerender-revalidate": "secret" } });
  await assert.rejects(asked.save("two"), /will be retried/);
  const entries = async () => (await store.keys("next:*:*")).length;
  assert.equal(await entries(), 2);
  proxy.turn("up");
  await until(async () => (await entries()) === 0);
});

test("a cluster without any store lacks the one that is asked for", async (t) => {
  const [first] = await ownCluster(t);
  await assert.rejects(instance(`redis://${first.resp}`).request().revalidateTag("t"), /no such store/);
});

test("mistakes are named, without the password", async () => {
  assert.throws(() => createCacheHandler({ stor: "x" }), /unknown option stor/);
  assert.throws(() => createCacheHandler({ leaseMs: 0 }), /leaseMs must be/);
  assert.throws(() => createCacheHandler({ url: "redis://:secret@[" }), /^(?!.*secret).*url must be/);
  assert.throws(() => createCacheHandler({ url: [] }), /url must be/);
  assert.throws(() => createCacheHandler({ url: [NODES[0], `${NODES[1]}/3`] }), /same database/);
  await assert.rejects(instance(NODES[0], { store: "absent" }).request().revalidateTag("t"), /no such store/);
  await assert.rejects(instance(NODES[0].replace("//", "//u:p@")).request().revalidateTag("t"), /WRONGPASS/);
  const tags = Array.from({ length: 1025 }, (_, n) => `t${n}`);
  await (await READERS.page(instance(NODES[0]), { tags })).save("one");
  assert.match(errors.pop(), /not stored.*tags/i);
});

test("a store that is created again is used", async () => {
  const app = instance(NODES[0], { store: "again" });
  for (const value of ["one", "two"]) {
    await store.sendCommand(["STORE", "CREATE", "again"]);
    await (await READERS.page(app)).save(value);
    assert.equal((await READERS.page(app)).value, value);
    await store.sendCommand(["STORE", "DROP", "again"]);
  }
});
