// BullMQ: adds empty jobs one by one, works them off, and prints the seconds of each.
//
// Arguments: the RESP port, the database, and the numbers of jobs and workers.

import { performance } from "node:perf_hooks";
import { HOST, load } from "./checks.mjs";

const { Queue, Worker } = await load("bullmq");
const [port, db, jobs, concurrency] = process.argv.slice(2).map(Number);
const connection = { host: HOST, port, db, maxRetriesPerRequest: null };
const queue = new Queue("rate", { connection });
await queue.waitUntilReady();

const began = performance.now();
for (let number = 0; number < jobs; number += 1) await queue.add("empty", { number });
const added = performance.now();
const worker = new Worker("rate", async () => {}, { connection, concurrency });
let left = jobs;
await new Promise((resolve, reject) => {
  worker.on("completed", () => --left === 0 && resolve());
  worker.on("error", reject);
});
console.log((added - began) / 1000, (performance.now() - added) / 1000);
await Promise.all([worker.close(), queue.close()]);
