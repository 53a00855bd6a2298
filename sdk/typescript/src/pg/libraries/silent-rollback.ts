/** PostgreSQL answers the COMMIT of an aborted transaction with a rollback, which most libraries report as success. */

import { member } from "../shape.js";
import { controlStatement } from "../transaction-control-sql.js";

export type Send = (...args: unknown[]) => Promise<unknown>;

/** The connections that have a hook, and whether their current transaction needs it. */
const watching = new WeakMap<object, boolean>();

/**
 * Makes the next COMMIT through `connection[method]` throw if its transaction is aborted. `probe` is the argument that runs
 * a harmless statement. The COMMIT is sent in any case, so the library finds what it finds after any failed commit.
 */
export function watchNextCommit<M extends string>(connection: Record<M, Send>, method: M, probe: unknown): void {
  const hooked = watching.has(connection);
  watching.set(connection, true);
  if (hooked) return;
  const send: Send = connection[method].bind(connection);
  connection[method] = async (...args) => {
    const text = member(args[0], "sql") ?? args[0];
    const control = watching.get(connection) === true && typeof text === "string" ? controlStatement(text) : undefined;
    if (control !== undefined) watching.set(connection, false);
    if (control !== "COMMIT") return send(...args);
    const failure = await send(probe).then(() => undefined, (error: unknown) => ({ error }));
    const result = await send(...args);
    if (failure !== undefined) throw failure.error;
    return result;
  };
}
