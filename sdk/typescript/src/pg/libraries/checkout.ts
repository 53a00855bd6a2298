/** Lets the SDK close the connection of a transaction that it has stopped waiting for. */

import { cancelStatement } from "../cancel.js";
import { hasMethods } from "../shape.js";

/** Closes a connection. With `cancel`, it also stops the running statement, which would keep its server process. */
type Close = (cancel: boolean) => Promise<void>;

/** One transaction's use of a pooled connection. */
export class Checkout {
  private abandoned = false;
  private close: Close | undefined;

  throwIfAbandoned(): void {
    if (this.abandoned) throw new Error("inbox: the transaction was abandoned before it started");
  }

  /** Registers the connection. If this throws, the caller must return it to the pool. */
  hold(close: Close): void {
    this.throwIfAbandoned();
    this.close = close;
  }

  /** Like `hold`, for a node-postgres client. The client of another driver stays open. */
  holdClient(client: object): void {
    this.hold((cancel) => closeClient(client, cancel));
  }

  /** Must be called before the connection has another user. */
  release(): void {
    this.close = undefined;
  }

  async abandon(cancel: boolean): Promise<void> {
    this.abandoned = true;
    await this.close?.(cancel).catch(ignore);
  }
}

interface Client {
  readonly connection?: { readonly stream?: { destroy(error: Error): void } };
  on(event: "error", listener: () => void): unknown;
}

/** Closes without waiting for the cancel request, which could otherwise hit the connection's next user. */
async function closeClient(client: object, cancel: boolean): Promise<void> {
  if (!hasMethods(client, "escapeLiteral", "on")) return;
  const pg = client as Client; // checked above
  const cancelling = cancel ? cancelStatement(pg) : undefined;
  // An error fails the queries before the socket closes. With older versions, the pool wakes no waiter after a later release.
  pg.on("error", ignore);
  pg.connection?.stream?.destroy(new Error("Connection terminated"));
  await cancelling;
}

function ignore(): void {
  // The caller reports why it gave up the transaction.
}
