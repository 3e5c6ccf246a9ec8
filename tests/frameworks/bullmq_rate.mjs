// BullMQ: adds empty jobs, works them off, and prints the seconds of each.
//
// Arguments: the RESP port, the database, the numbers of jobs and workers, and optionally "flows" or "delayed"
// with the name of the parents' queue.

import { performance } from "node:perf_hooks";
import { HOST, load } from "./checks.mjs";

const { FlowProducer, Queue, Worker } = await load("bullmq");
const [port, db, jobs, concurrency] = process.argv.slice(2).map(Number);
const [kind, parents] = process.argv.slice(6);
// A flow is a parent in one queue with its children in another.
const FLOW_JOBS = 10;

const connection = { host: HOST, port, db, maxRetriesPerRequest: null };
const [queue, flows] = [new Queue("rate", { connection }), new FlowProducer({ connection })];
await Promise.all([queue.waitUntilReady(), flows.waitUntilReady()]);

const began = performance.now();
if (kind === "flows") {
  const children = Array(FLOW_JOBS - 1).fill({ name: "child", queueName: "rate" });
  for (let number = 0; number < jobs; number += FLOW_JOBS) await flows.add({ name: "parent", queueName: parents, children });
} else {
  for (let number = 0; number < jobs; number += 1) await queue.add("empty", { number }, { delay: kind === "delayed" ? 1 : 0 });
}
const added = performance.now();
const workers = (kind === "flows" ? ["rate", parents] : ["rate"]).map((name) => new Worker(name, async () => {}, { connection, concurrency }));
let left = jobs;
await new Promise((resolve, reject) => {
  for (const worker of workers) worker.on("completed", () => --left === 0 && resolve()).on("error", reject);
});
console.log((added - began) / 1000, (performance.now() - added) / 1000);
await Promise.all([...workers, queue, flows].map((it) => it.close()));
