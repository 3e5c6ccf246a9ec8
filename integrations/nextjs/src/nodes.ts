// The nodes that a process knows, and the order in which a command tries them.
//
// Any node serves any key, so a process stays with one until it fails. It then tries the configured URLs, and
// last the discovered members, whose advertised addresses may be unreachable or lead to another server.
// `SENTINEL SENTINELS` lists the members: unlike `CLUSTER NODES` it names no shard ports, and it names TLS
// ports to a TLS client.
import { AsyncLocalStorage } from "node:async_hooks";
import { ErrorReply } from "@redis/client";
import { Connection } from "./connection.js";
import { failure, isNodeFailure } from "./errors.js";
import type { Settings } from "./options.js";

const DISCOVER_EVERY_MS = 30_000;
const MAX_MEMBERS = 16;
/** How many discovered members one command tries, besides its own node and the configured URLs. */
const MAX_MEMBER_ATTEMPTS = 3;
const LOOPBACK = /^(localhost|127(\.\d+){3}|\[::1\])$/;

// Next.js aborts a prerender in whose context the client reads the clock or draws a random number.
const outsideRender = AsyncLocalStorage.snapshot();

type Member = Record<"ip" | "port" | "runid", Buffer>;

/** The latest list for each set of URLs. A handler's first command may come after the death of its node. */
const discoveries = new Map<string, { source: Connection; rows: Member[] }>();

const downLast = (nodes: Connection[]) => nodes.toSorted((a, b) => Number(a.isDown) - Number(b.isDown));

export class Nodes {
  private readonly seeds: Connection[];
  private members: Connection[] = [];
  private current?: Connection;
  private discoverAt = 0;

  constructor(private readonly settings: Settings) {
    this.seeds = settings.url.map((url) => new Connection(settings, new URL(url)));
  }

  /** Whether all of them failed a moment ago. */
  get isDown(): boolean {
    return this.candidates().every((node) => node.isDown);
  }

  /** The command must do no harm if it runs twice. If no node serves it, this throws the first error. */
  send<Reply>(command: (string | number | Buffer)[]): Promise<Reply> {
    const words = command.map((word) => (typeof word === "number" ? String(word) : word));
    return outsideRender(async () => {
      let first: { address: string; error: unknown } | undefined;
      // Reads and writes do not get here while all nodes are down, but invalidations do.
      const nodes = this.isDown ? this.candidates() : this.candidates().filter((node) => !node.isDown);
      for (const node of nodes) {
        try {
          const [reply] = await Promise.all([node.send<Reply>(words), this.discover(node)]);
          if (first && this.current !== node) {
            this.settings.onError(failure(`moved from ${first.address} to ${node.address}`, first.error));
          }
          this.current = node;
          return reply;
        } catch (error) {
          if (!isNodeFailure(error)) throw error;
          first ??= { address: node.address, error };
        }
      }
      throw first?.error;
    });
  }

  private candidates(): Connection[] {
    const shared = this.settings.discover && !this.current && discoveries.get(this.settings.url.join());
    if (shared && this.members.length === 0) this.remember(shared.source, shared.rows);
    const members = downLast(this.members).slice(0, MAX_MEMBER_ATTEMPTS);
    return [...new Set([this.current ?? [], this.seeds, members].flat())];
  }

  private async discover(node: Connection): Promise<void> {
    if (!this.settings.discover || performance.now() < this.discoverAt) return;
    this.discoverAt = performance.now() + DISCOVER_EVERY_MS;
    try {
      const rows = await node.send<Member[]>(["SENTINEL", "SENTINELS", "hypercache"]);
      this.remember(node, rows);
      if (rows.length > 0) discoveries.set(this.settings.url.join(), { source: node, rows });
    } catch (error) {
      if (node.isDown || !(error instanceof ErrorReply)) {
        this.discoverAt = 0;
        throw error;
      }
      this.settings.onError(failure("discovery failed; allow SENTINEL, or set discover to false", error));
    }
  }

  private remember(source: Connection, rows: Member[]): void {
    // A random start spreads the clients of a failed node over the others.
    const start = Math.floor(Math.random() * rows.length);
    const listed = [...rows.slice(start), ...rows.slice(0, start)].flatMap((row) => this.member(source, row));
    // Earlier members stay behind them, because a node that is cut off lists none.
    const earlier = this.members.filter(({ address }) => !listed.some((node) => node.address === address));
    const kept = [...listed, ...earlier];
    // The source does not list itself, and may be in use.
    const members = kept.filter((node, index) => index < MAX_MEMBERS || node === source);
    for (const node of this.members) if (!members.includes(node)) node.close();
    this.members = members;
  }

  /** The node for a row of the list, if it is of use, with the scheme and credentials of its source. */
  private member(source: Connection, { ip, port, runid }: Member): Connection[] {
    const url = new URL(source.url);
    url.host = ip.includes(":") ? `[${ip}]:${port}` : `${ip}:${port}`;
    // The loopback address of another machine would send the password to a server on this one.
    const isMisleading = LOOPBACK.test(url.hostname) && !LOOPBACK.test(source.url.hostname);
    if (url.port === "0" || isMisleading || this.seeds.some((seed) => seed.address === url.host)) return [];
    const known = this.members.find((node) => node.address === url.host && node.memberId === String(runid));
    return [known ?? new Connection(this.settings, url, String(runid))];
  }
}
