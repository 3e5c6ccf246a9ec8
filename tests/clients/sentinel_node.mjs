// ioredis and node-redis configured for Sentinel. They are given one node, and learn of the others.
//
// Arguments: the usual RESP ports of two nodes of a cluster.
// The first node is killed after the first check; then standard input is closed.

import { stderr, stdin } from "node:process";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { HOST, check, load, same, through } from "../frameworks/checks.mjs";

const [{ default: Redis }, { createSentinel }] = [await load("ioredis"), await load("redis")];
const [TRIES, PAUSE_MS] = [100, 100];
const seeds = () => [{ host: HOST, port: through }];
const note = (error) => void stderr.write(`${error}\n`);

const io = new Redis({ name: "any-name", sentinels: seeds() }).on("error", note);
const node = createSentinel({ name: "another", sentinelRootNodes: seeds() }).on("error", note);
await node.connect();
const clients = Object.entries({ ioredis: io, "node-redis": node });
const written = await Promise.all(clients.map(([name, client]) => client.set(`sentinel:${name}`, "kept")));
check("both find a master", same(written, ["OK", "OK"]), written);
await text(stdin);
for (const [name, client] of clients) {
  let value;
  for (let tries = 0; tries < TRIES && value === undefined; tries++) {
    value = await client.get(`sentinel:${name}`).catch((error) => sleep(PAUSE_MS, note(error)));
  }
  check(`${name} reads after the loss of its node`, value === "kept", value);
}
io.disconnect();
await node.destroy();
