// The cluster that with_cluster.py started, and what the tests share.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { connect, createServer } from "node:net";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { createClient } from "@redis/client";

export const NODES = process.env.HYPERCACHE_NODES.split(",");
export const PATIENCE_MS = 60_000;

/** Returns a client that has selected the new store. */
export async function createStore(name) {
  const client = await createClient({ url: NODES[2] }).connect();
  await client.sendCommand(["STORE", "CREATE", name]);
  await client.sendCommand(["SELECT", name]);
  return client;
}

/** Starts three nodes that the test may kill, with further flags. */
export async function ownCluster(t, ...flags) {
  const [program, ...words] = JSON.parse(process.env.OWN_CLUSTER);
  const child = spawn(program, [...words, ...flags], { stdio: ["pipe", "pipe", "inherit"] });
  const closed = once(child, "close");
  t.after(() => child.stdin.end() && closed);
  for await (const line of createInterface(child.stdout)) return JSON.parse(line);
  assert.fail("the cluster did not start");
}

export async function until(condition) {
  const deadline = Date.now() + PATIENCE_MS;
  while (!(await condition())) {
    assert(Date.now() < deadline, `never true: ${condition}`);
    await sleep(25);
  }
}

export async function listen(server) {
  await once(server.listen(0, "127.0.0.1").unref(), "listening");
  return `127.0.0.1:${server.address().port}`;
}

/** A way to a node that can be "up", "down" or "silent". Each change cuts its connections. */
export async function proxyTo(node) {
  const { hostname, port } = new URL(node);
  const sockets = [];
  const track = (socket) => sockets.push(socket.unref().on("error", () => socket.destroy())) && socket;
  let state = "up";
  const address = await listen(createServer((client) => {
    track(client);
    if (state === "up") client.pipe(track(connect(port, hostname))).pipe(client);
    if (state === "down") client.destroy();
  }));
  const turn = (next) => {
    state = next;
    for (const socket of sockets.splice(0)) socket.destroy();
  };
  return { url: `redis://${address}`, turn };
}
