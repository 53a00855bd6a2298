/** Cancels a running statement. Closing its connection is not enough: PostgreSQL notices that only between statements. */

import { withTimeout } from "./deadline.js";
import { hasMethods, member } from "./shape.js";
import { UnsupportedLibraryError } from "./unsupported.js";

/** The parts of node-postgres's `Connection` that its own `Client.cancel` uses. */
interface Wire {
  readonly stream: { readonly remoteAddress?: string; readonly remotePort?: number; destroy(): void };
  connect(portOrPath: number | string, host?: string): void;
  cancel(processID: unknown, secretKey: unknown): void;
  on(event: string, listener: () => void): void;
}

interface Cancellable {
  readonly connection?: Partial<Wire>;
  readonly host?: string;
  readonly port?: number;
  readonly processID?: unknown;
  readonly secretKey?: unknown;
}

const cancelTimeoutMs = 2000;

/**
 * Throws if node-postgres lacks the internals that `cancelStatement` uses. Its public alternative, pg_cancel_backend, could
 * hit another client's statement behind a connection pooler. Wrappers and pg-native never have those internals.
 */
export function checkCancellable(pool: object, client: object): void {
  if (!("totalCount" in pool) || !hasMethods(client, "escapeLiteral") || "native" in client) return;
  const connection = member(client, "connection");
  const canSend = hasMethods(connection, "connect", "cancel") && member(connection, "stream") !== undefined;
  if (canSend && "processID" in client && "secretKey" in client) return;
  throw new UnsupportedLibraryError("pg", "a hung handler's statement cannot be cancelled");
}

/** Sends a cancel request over a new connection outside the pool. It does nothing for drivers other than node-postgres. */
export async function cancelStatement(client: object): Promise<void> {
  const { connection, host, port, processID, secretKey }: Cancellable = client;
  // Connect to the socket's remote address, because the host name may resolve to several servers.
  const target = host?.startsWith("/") === true ? `${host}/.s.PGSQL.${String(port)}` : connection?.stream?.remotePort;
  if (connection?.cancel === undefined || target === undefined) return;
  // A connection with `cancel` is node-postgres's, whose constructor needs no arguments.
  const wire = new (connection.constructor as new () => Wire)();
  const sent = new Promise<void>((resolve) => {
    wire.on("error", resolve);
    wire.on("end", resolve);
    wire.on("connect", () => {
      wire.cancel(processID, secretKey);
    });
    wire.connect(target, connection.stream?.remoteAddress);
  });
  try {
    await withTimeout(sent, cancelTimeoutMs, "cancel the statement");
  } finally {
    wire.stream.destroy();
  }
}
