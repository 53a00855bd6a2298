/** Reaches the connection of a postgres.js transaction, to close it and to keep version 3 from using a broken one. */

import { isConnectionLost } from "../retry.js";
import { hasMethods, member } from "../shape.js";
import type { QueryGuard } from "./library.js";

/** A query, or a nested transaction. */
export interface Pending {
  /** Internal to version 4, which sets it when it sends the query. */
  readonly connection?: { destroy?(): void };
  reject(error: Error): unknown;
  cancel?(): unknown;
}

/** Internal to version 3. */
interface Connection3 {
  readonly id: number;
  /** Differs for each transaction. */
  readonly reserved: unknown;
  terminate(): void;
}

interface Options {
  onclose?: ((id: number) => void) | undefined;
}

/** For each pool's options, the listeners by connection ID. */
const closeListeners = new WeakMap<Options, Map<number, () => void>>();

/**
 * Version 3 keeps a query that it gets after a socket error, even its own ROLLBACK, and then mismatches the replies of the
 * slot's next connection. It never settles the queries that were queued. Early releases do not end the transaction either.
 */
export class SqlConnection {
  private readonly pending = new Set<Pending>();
  private first: Pending | undefined;
  private terminate: (() => void) | undefined;

  constructor(readonly guard: QueryGuard) {}

  /** Returns the options of a version 3 query that reveals the connection of a transaction of `pool`. */
  probeOptions(pool: object): object {
    const onexecute = (connection: Connection3): boolean => {
      const { reserved } = connection;
      this.terminate = () => {
        if (connection.reserved === reserved) connection.terminate();
      };
      // The connection's next transaction replaces the listener.
      listenersOf(member(pool, "options") ?? {}).set(connection.id, () => {
        this.lose(closedError());
      });
      return true;
    };
    return { onexecute };
  }

  track(pending: Pending, result: PromiseLike<unknown>, isOwn: (error: unknown) => boolean = () => true): void {
    if (pending.cancel !== undefined) this.first ??= pending;
    this.pending.add(pending);
    result.then(() => this.pending.delete(pending), (error: unknown) => {
      this.pending.delete(pending);
      if (this.terminate === undefined || !(error instanceof Error) || !isOwn(error)) return;
      if (isConnectionLost(error) || member(error, "severity") === "FATAL") this.lose(error);
    });
  }

  /** Version 3 cannot cancel: it crashes the process if the cancel request fails. */
  readonly close = (cancel: boolean): Promise<void> => {
    if (this.terminate !== undefined) this.lose(closedError());
    else if (hasMethods(this.first?.connection, "destroy")) {
      if (cancel) for (const query of this.pending) Promise.resolve(query.cancel?.()).catch(() => undefined);
      this.first?.connection?.destroy?.();
    }
    return Promise.resolve();
  };

  private lose(error: Error): void {
    if (!this.guard.lose(error)) return;
    for (const pending of this.pending) pending.reject(error);
    // Terminating before a scheduled write would block all of the slot's later writes.
    setImmediate(() => this.terminate?.());
  }
}

function listenersOf(options: Options): Map<number, () => void> {
  const known = closeListeners.get(options);
  if (known !== undefined) return known;
  const listeners = new Map<number, () => void>();
  closeListeners.set(options, listeners);
  const { onclose } = options;
  options.onclose = (id) => {
    listeners.get(id)?.();
    onclose?.(id);
  };
  return listeners;
}

function closedError(): Error {
  return Object.assign(new Error("the transaction's connection was closed"), { code: "CONNECTION_CLOSED" });
}
