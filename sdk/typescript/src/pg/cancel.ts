/** Cancels a running statement. Closing its connection is not enough: PostgreSQL notices that only between statements. */

import { withTimeout } from "./deadline.js";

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
