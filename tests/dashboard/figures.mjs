// What the cards must show for given metrics of two nodes.

const MB = 1024 * 1024;
const reads = (hit_ratio, lookups_per_second, lookups, ops_per_second) => ({ hit_ratio, lookups_per_second, lookups, ops_per_second });
const memory = (used, max) => ({ memory_bytes: MB, memory_used_bytes: used * MB, memory_max_bytes: max * MB });
const requests = (p99, phases_us, delays_us) => ({ latency_us: { p50: 1, p99: 41 }, requests: { latency_us: { p50: 1, p99 }, phases_us, delays_us, round_trips_us: {} } });

const rates = (errors_per_second, evictions_per_second) => ({ requests: { ...requests(1, {}, {}).requests, errors_per_second, evictions_per_second } });
const avoidable = (avoidable_rounds) => ({ requests: { ...requests(1, {}, {}).requests, avoidable_rounds } });
const RULE = 'PLACEMENT SET "<b>q:" 1';

/** @type {[name: string, nodes: object[], texts: Record<string, string>, second?: string][]} */
export const CASES = [
  ["a node that only writes has no weight", [reads(0, 0, 0, 50000), reads(0.127, 10, 10, 10)], { hits: "12.7 %" }],
  ["hits are weighted by look-ups", [reads(1, 300, 300, 300), reads(0, 100, 9000, 9000)], { hits: "75.0 %" }],
  ["without reads, all look-ups so far count", [reads(0.5, 0, 100, 7), reads(1, 0, 400, 0)], { hits: "90.0 %" }],
  ["no look-up, no ratio", [reads(0, 0, 0, 5), reads(0, 0, 0, 5)], { hits: "\u2013" }],
  ["a node of the first release has no weight", [reads(0, null, null, 99), reads(0.5, 1, 1, 1)], { hits: "50.0 %" }],
  ["memory shows its limit", [memory(30, 100), memory(90, 100)], { memory: "120 MB", "memory-note": "of 200 MB, fullest 90.0 %" }],
  ["one node has no limit", [memory(30, 100), memory(90, 0)], { "memory-note": "no limit on 1 of 2 nodes" }],
  ["no node has a limit", [memory(30, 0), memory(90, 0)], { "memory-note": "no limit" }],
  ["latency includes waits", [requests(150000, { replica: 300 }, { b: 300 }), requests(9, { execution: 100 }, {})], { p99: "150 ms", "phase-replica": "75.0 %", delays: "Delayed by 20 ms or more at b." }],
  ["a failover's latency has no exponent", [requests(1340000, {}, {}), requests(9, {}, {})], { p99: "1.34 s" }],
  ["nor has a count just below a million", [rates(0, 999600), rates(0, 0)], { evictions: "1.00 M evictions/s" }],
  ["the costliest prefix is named as text", [avoidable({ [RULE]: 32, other: 48 }), avoidable({ [RULE]: 32 })], { placement: `Keys that are used together cost 64 rounds between nodes a second. While no key has their prefix, run: ${RULE}` }],
  ["errors and evictions add up", [rates(0.4, 30), rates(0, 12)], { errors: "1 errors/s", evictions: "42 evictions/s" }],
  ["a node is down", [rates(0, 0), {}], { banner: "b is down. All keys are served.", "connection-text": "Degraded" }, "down"],
  ["an older node reports execution only", [{ latency_us: { p50: 1, p99: 2000 } }, requests(9, {}, {})], { p99: "2.00 ms", "phase-disk": "\u2013" }],
];
