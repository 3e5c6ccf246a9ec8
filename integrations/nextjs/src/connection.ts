// The connection to one node, opened on demand, on which every command has a deadline.
import { createClient, ErrorReply, RESP_TYPES } from "@redis/client";
import type { Settings } from "./options.js";

/** After a connection has failed, reads and writes skip its node for a time between these. */
const MIN_BACKOFF_MS = 1000;
const MAX_BACKOFF_MS = 30_000;
/** Each further failure in a row extends the backoff by this multiple of the time that it took. */
const BACKOFF_FACTOR = 4;
const MEMBER_CONNECT_TIMEOUT_MS = 1000;
const DROPPED = "the selected one was dropped";
const BINARY = { typeMapping: { [RESP_TYPES.BLOB_STRING]: Buffer } };

function open({ url, memberId }: Connection, { store, timeoutMs }: Settings, onError: () => void) {
  const connectTimeout = memberId ? Math.min(timeoutMs, MEMBER_CONNECT_TIMEOUT_MS) : timeoutMs;
  // The client must not reconnect by itself, because it would not select the store again.
  const socket = { reconnectStrategy: false, connectTimeout } as const;
  const client = createClient({ url: url.href, socket, maintNotifications: "disabled" }).on("error", onError);
  client.unref();
  const ready = client.connect().then(async () => {
    // Another server at an advertised address would confirm invalidations.
    if (memberId && memberId !== (await client.sendCommand<string>(["SENTINEL", "MYID"]))) {
      throw new Error("another server is at its address");
    }
    if (store) await client.sendCommand(["SELECT", store]);
  }).catch((error: unknown) => {
    // A cluster that has never had a store refuses its name as Redis does.
    const lacksStore = error instanceof ErrorReply && error.message.includes("not an integer");
    const cause = lacksStore ? new ErrorReply(`ERR no such store '${store}'`) : error;
    throw memberId ? new Error(`the member at ${url.host} cannot be used: ${cause}`, { cause }) : cause;
  });
  return { client, ready };
}

export class Connection {
  private session?: ReturnType<typeof open>;
  private failures = 0;
  private failedAt = 0;
  private retryAt = 0;

  /** Only a discovered node has a `memberId`. */
  constructor(private readonly settings: Settings, readonly url: URL, readonly memberId?: string) {}

  get address(): string {
    return `${this.url.hostname}:${this.url.port || 6379}`;
  }

  /** Whether it failed a moment ago. */
  get isDown(): boolean {
    return performance.now() < this.retryAt;
  }

  async send<Reply>(words: (string | Buffer)[]): Promise<Reply> {
    try {
      return await this.exchange<Reply>(words);
    } catch (error) {
      const { store } = this.settings;
      if (!store || !(error instanceof ErrorReply) || !error.message.includes(DROPPED)) throw error;
      // It may have been created again.
      await this.exchange(["SELECT", store]);
      return this.exchange<Reply>(words);
    }
  }

  close(): void {
    if (this.session?.client.isOpen) this.session.client.destroy();
    this.session = undefined;
  }

  private markDown(startedAt: number): void {
    // Commands that were under way together have met the same failure.
    if (startedAt < this.failedAt) return;
    this.failedAt = performance.now();
    const backoff = BACKOFF_FACTOR * this.failures++ * (this.failedAt - startedAt);
    this.retryAt = this.failedAt + Math.min(Math.max(backoff, MIN_BACKOFF_MS), MAX_BACKOFF_MS);
  }

  private async exchange<Reply>(words: (string | Buffer)[]): Promise<Reply> {
    const forget = () => {
      if (this.session === session) this.session = undefined;
    };
    // Pending commands get the socket's error too. An idle connection is just replaced.
    const session: ReturnType<typeof open> = (this.session ??= open(this, this.settings, forget));
    const { timeoutMs } = this.settings;
    const startedAt = performance.now();
    let timer;
    const deadline = new Promise<never>((_, reject) => {
      // A render may have blocked the event loop: let it read what has arrived first.
      timer = setTimeout(() => setImmediate(reject, new Error(`no reply in ${timeoutMs} ms`)), timeoutMs);
    });
    let isReady = false;
    try {
      await Promise.race([session.ready, deadline]);
      isReady = true;
      const reply = await Promise.race([session.client.sendCommand<Reply>(words, BINARY), deadline]);
      this.failures = this.retryAt = 0;
      return reply;
    } catch (error) {
      if (!isReady || !(error instanceof ErrorReply)) {
        forget();
        this.markDown(startedAt);
        if (session.client.isOpen) session.client.destroy();
      }
      throw error;
    } finally {
      clearTimeout(timer);
    }
  }
}
