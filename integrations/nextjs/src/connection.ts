// One connection, opened on demand, on which every command has a deadline.
import { AsyncLocalStorage } from "node:async_hooks";
import { createClient, ErrorReply, RESP_TYPES } from "@redis/client";
import type { Settings } from "./options.js";

/** After a connection has failed, reads and writes do not try another for so long. */
const RETRY_AFTER_MS = 1000;
const DROPPED = "the selected one was dropped";
const BINARY = { typeMapping: { [RESP_TYPES.BLOB_STRING]: Buffer } };

// Next.js aborts a prerender in whose context the client reads the clock or draws a random number.
const outsideRender = AsyncLocalStorage.snapshot();

type Argument = string | number | Buffer;

function open({ url, store, timeoutMs }: Settings, onError: (error: Error) => void) {
  // The client must not reconnect by itself, because it would not select the store again.
  const socket = { reconnectStrategy: false, connectTimeout: timeoutMs } as const;
  const client = createClient({ url, socket, maintNotifications: "disabled" }).on("error", onError);
  client.unref();
  const ready = client.connect().then(async () => {
    if (store) await client.sendCommand(["SELECT", store]);
  });
  return { client, ready };
}

export class Connection {
  private session?: ReturnType<typeof open>;
  private retryAt = 0;

  constructor(private readonly settings: Settings) {}

  /** Whether it failed a moment ago. */
  get isDown(): boolean {
    return performance.now() < this.retryAt;
  }

  send<Reply>(command: Argument[]): Promise<Reply> {
    const words = command.map((word) => (typeof word === "number" ? String(word) : word));
    return outsideRender(async () => {
      try {
        return await this.exchange<Reply>(words);
      } catch (error) {
        const { store } = this.settings;
        if (!store || !(error instanceof ErrorReply) || !error.message.includes(DROPPED)) throw error;
        // It may have been created again.
        await this.exchange(["SELECT", store]);
        return this.exchange<Reply>(words);
      }
    });
  }

  private async exchange<Reply>(words: (string | Buffer)[]): Promise<Reply> {
    const forget = () => {
      if (this.session === session) this.session = undefined;
    };
    // Pending commands get the socket's error too. An idle connection is just replaced.
    const session: ReturnType<typeof open> = (this.session ??= open(this.settings, forget));
    const { timeoutMs } = this.settings;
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
      this.retryAt = 0;
      return reply;
    } catch (error) {
      if (!isReady || !(error instanceof ErrorReply)) {
        forget();
        this.retryAt = performance.now() + RETRY_AFTER_MS;
        if (session.client.isOpen) session.client.destroy();
      }
      throw error;
    } finally {
      clearTimeout(timer);
    }
  }
}
