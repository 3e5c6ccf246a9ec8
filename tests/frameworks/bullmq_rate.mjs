// BullMQ: adds empty jobs one by one, works them off ten at a time, and prints the seconds of both.
//
// Arguments: the RESP port, and the number of jobs.

import { performance } from "node:perf_hooks";
import { HOST, load } from "./checks.mjs";

const { Queue, Worker } = await load("bullmq");
const [port, jobs] = process.argv.slice(2).map(Number);
const connection = { host: HOST, port, db: 1, maxRetriesPerRequest: null };
const queue = new Queue("rate", { connection });
await queue.waitUntilReady();

const began = performance.now();
for (let number = 0; number < jobs; number += 1) await queue.add("empty", { number });
const worker = new Worker("rate", async () => {}, { connection, concurrency: 10 });
let left = jobs;
await new Promise((resolve, reject) => {
  worker.on("completed", () => --left === 0 && resolve());
  worker.on("error", reject);
});
console.log((performance.now() - began) / 1000);
await Promise.all([worker.close(), queue.close()]);
