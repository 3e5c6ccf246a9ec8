// Delivers invalidations. Next.js answers a route handler's request before it invalidates, so the caller
// cannot learn of a failure and ask again. Those that fail in an outage are kept and repeated here.
import { failure, isOutage } from "./errors.js";

const MAX_QUEUED = 10_000;
const RETRY_EVERY_MS = 1000;

type Attempt = () => Promise<void>;

export class Invalidations {
  private readonly running = new Set<Promise<void>>();
  private readonly queued = new Map<string, Attempt>();
  private timer?: NodeJS.Timeout;

  constructor(private readonly onError: (error: Error) => void) {}

  /** Waits for those that are under way, but not for those that are queued. */
  async settled(): Promise<void> {
    await Promise.allSettled(this.running);
  }

  /** Rejects unless the cluster has confirmed it. Invalidations with the same `target` must be equal. */
  async run(target: string, attempt: Attempt): Promise<void> {
    // It is idempotent, and the first attempt may meet a dead connection or a failover.
    const done = attempt().catch(attempt);
    this.running.add(done);
    try {
      await done;
    } catch (cause) {
      const isKept = isOutage(cause) && (this.queued.size < MAX_QUEUED || this.queued.has(target));
      if (isKept) this.queued.set(target, attempt);
      this.schedule();
      const outcome = isKept ? "will be retried" : "is lost";
      throw failure(`an invalidation failed and ${outcome} (${target})`, cause);
    } finally {
      this.running.delete(done);
    }
  }

  private schedule(): void {
    if (this.queued.size > 0) this.timer ??= setTimeout(() => void this.retry(), RETRY_EVERY_MS).unref();
  }

  private async retry(): Promise<void> {
    for (const [target, attempt] of this.queued) {
      // It leaves the queue first, so that an equal one that fails meanwhile is sent after it.
      this.queued.delete(target);
      try {
        await attempt();
      } catch (cause) {
        if (isOutage(cause)) {
          this.queued.set(target, attempt);
          break;
        }
        this.onError(failure(`an invalidation failed and is lost (${target})`, cause));
      }
    }
    this.timer = undefined;
    this.schedule();
  }
}
