// rate-limiter-flexible: limiters at two nodes share their points. Its Valkey limiter uses Lua's `server`.
//
// Arguments: the usual RESP ports of two nodes of a cluster.

import { HOST, check, load, through, beside } from "./checks.mjs";

const { default: Redis } = await load("ioredis");
const { default: limiters } = await load("rate-limiter-flexible");
const [POINTS, SECONDS] = [10, 600];
const clients = [through, beside].map((port) => new Redis({ host: HOST, port, db: 11 }));

// A limiter rejects with its state when no points are left, and with an Error when the server fails.
const allows = (limiter, key) =>
  limiter.consume(key).then(
    () => true,
    (reason) => (reason instanceof Error ? Promise.reject(reason) : false),
  );

for (const name of ["RateLimiterRedis", "RateLimiterValkey"]) {
  const options = { points: POINTS, duration: SECONDS, keyPrefix: `${name}:${through}` };
  const [here, there] = clients.map((storeClient) => new limiters[name]({ storeClient, ...options }));
  const requests = Array.from({ length: 4 * POINTS }, (_, index) => allows(index % 2 ? here : there, "a"));
  const allowed = (await Promise.all(requests)).filter(Boolean).length;
  check(`${name}: concurrent requests get exactly the points`, allowed === POINTS, allowed);
  const state = await there.get("a");
  check(`${name}: the points expire`, state.msBeforeNext > 0 && state.msBeforeNext <= SECONDS * 1000, state);
  check(`${name}: a deleted key begins again`, (await here.delete("a")) && (await allows(there, "a")));
  await here.penalty("b", 5);
  check(`${name}: penalty and reward`, (await there.reward("b", 2)).consumedPoints === 3);
  await here.block("c", SECONDS);
  check(`${name}: a blocked key`, !(await allows(there, "c")));
}
clients.forEach((client) => client.disconnect());
