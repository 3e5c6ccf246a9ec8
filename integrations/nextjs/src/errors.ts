// Which errors are worth another attempt, and how errors are worded.
import { ErrorReply } from "@redis/client";

const OF_THE_NODE = /^(CLUSTERDOWN|TRYAGAIN|INDOUBT|LOADING|ERR max number of clients)|no such store/;
const WRITE_REFUSED = /^(NOREPLICAS|MISCONF|OOM|BUSY)\b/;

/** Whether another node may serve the command. */
export const isNodeFailure = (error: unknown): boolean =>
  !(error instanceof ErrorReply) || OF_THE_NODE.test(error.message);

/** Whether the command may succeed later. */
export const isOutage = (error: unknown): boolean =>
  isNodeFailure(error) || (error instanceof ErrorReply && WRITE_REFUSED.test(error.message));

export function failure(what: string, cause: unknown): Error {
  const reason = cause instanceof AggregateError ? cause.errors.join("; ") : String(cause);
  return new Error(`HyperCache: ${what}: ${reason}`, { cause });
}
