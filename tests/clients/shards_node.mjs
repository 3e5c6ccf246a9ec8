// The cluster clients of ioredis and node-redis on nodes with shard ports.
//
// Arguments: the usual RESP ports of two nodes of a cluster.

import { HOST, check, load, same, through } from "../frameworks/checks.mjs";

const [{ default: Redis }, { createCluster }] = [await load("ioredis"), await load("redis")];
const LIBRARY = "#!lua name=js\nredis.register_function('js', function(keys) return keys[1] end)";
const keys = Array.from({ length: 200 }, (_, index) => `js:${index}`).sort();

// `primaries` has a function for each primary that sends a command to it.
async function exercise(name, cluster, primaries) {
  const atAll = (...command) => Promise.all(primaries.map((send) => send(command)));
  await Promise.all(keys.map((key) => cluster.set(key, name)));
  const found = [];
  for (const send of primaries) {
    let cursor = "0";
    do {
      const [next, page] = await send(["SCAN", cursor, "MATCH", "js:*"]);
      cursor = next;
      found.push(...page);
    } while (cursor !== "0");
  }
  check(`${name}: SCAN finds each key once`, same(found.sort(), keys), found.length);
  check(`${name}: FUNCTION LOAD`, same(await atAll("FUNCTION", "LOAD", LIBRARY), ["js", "js", "js"]));
  check(`${name}: FUNCTION DELETE`, same(await atAll("FUNCTION", "DELETE", "js"), ["OK", "OK", "OK"]));
}

const io = new Redis.Cluster([{ host: HOST, port: through }], { lazyConnect: true });
await io.connect();
await exercise("ioredis", io, io.nodes("master").map((node) => (command) => node.call(...command)));
io.disconnect();

const cluster = await createCluster({ rootNodes: [{ url: `redis://${HOST}:${through}` }] }).connect();
const clients = await Promise.all(cluster.masters.map((node) => cluster.nodeClient(node)));
await exercise("node-redis", cluster, clients.map((client) => (command) => client.sendCommand(command)));
await cluster.close();
