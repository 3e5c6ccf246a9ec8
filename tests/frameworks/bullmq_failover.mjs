// BullMQ: plain jobs, delayed jobs and flows each run once, although a node is killed while they are added and worked off.
//
// Arguments: the RESP ports of two nodes, and the process id of a third.

import { setTimeout as sleep } from "node:timers/promises";
import { HOST, beside, check, load, through } from "./checks.mjs";

const { FlowProducer, Queue, Worker } = await load("bullmq");
const victim = Number(process.argv[4]);
// So many that the killed node is the primary of some, and the replica of others.
const QUEUES = 12;
const TURNS = 60;
const JOBS_PER_TURN = 5;
const FINISH_MS_MAX = 60000;
// Time for a job that would run again.
const AFTERMATH_MS = 1000;

const at = (port) => ({ connection: { host: HOST, port, maxRetriesPerRequest: null } });
const names = Array.from({ length: QUEUES }, (_, number) => `failover-${number}`);
const [runs, errors] = [new Map(), []];
const all = QUEUES * TURNS * JOBS_PER_TURN;

async function work(job) {
  runs.set(job.name, (runs.get(job.name) ?? 0) + 1);
  if (runs.size === Math.floor(all / 3)) process.kill(victim, "SIGKILL");
}

const flows = new FlowProducer(at(through));
const queues = names.map((name) => new Queue(name, at(through)));
const workers = names.flatMap((name) => [through, beside].map((port) => new Worker(name, work, { ...at(port), concurrency: 10 })));
workers.forEach((worker) => worker.on("error", (error) => errors.push(error.message)));

await Promise.all(queues.map(async (queue, number) => {
  for (let turn = 0; turn < TURNS; turn += 1) {
    const name = (kind) => `${queue.name} ${turn} ${kind}`;
    const children = [1, 2].map((child) => ({ name: name(child), queueName: names[(number + child) % QUEUES] }));
    await queue.add(name("plain"), {});
    await queue.add(name("delayed"), {}, { delay: 20 });
    await flows.add({ name: name("parent"), queueName: queue.name, children });
  }
}));
for (const began = Date.now(); runs.size < all && Date.now() - began < FINISH_MS_MAX; ) await sleep(50);
await sleep(AFTERMATH_MS);

check("every job has run", runs.size === all, `${runs.size} of ${all}`);
const repeated = [...runs].filter(([, count]) => count > 1);
check("no job has run twice", repeated.length === 0, repeated);
check("no worker has seen an error", errors.length === 0, errors);
const counts = await Promise.all(queues.map((queue) => queue.getCompletedCount()));
check("every job is completed", counts.reduce((sum, count) => sum + count) === all, counts);
await Promise.all([...workers, ...queues, flows].map((it) => it.close()));
