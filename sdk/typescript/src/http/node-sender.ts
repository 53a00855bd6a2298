import type { EventEmitter } from "node:events";
import type { ServerResponse } from "node:http";
import type { Done, Methods } from "./node-methods.js";
import { SlowClientTimer } from "./slow-client.js";

/** Writes a streamed body while the handler runs, and disconnects a client that is too slow. */
export class NodeSender {
  dropped = false;
  private full = false;
  private readonly timer: SlowClientTimer;
  /** Outer compression moves "drain" listeners to its own stream, which its `on` returns. */
  private readonly drains: EventEmitter;

  /** Create it after the headers are sent. */
  constructor(
    private readonly response: ServerResponse,
    private readonly server: Methods,
    timeoutMs: number,
  ) {
    this.timer = new SlowClientTimer(timeoutMs, () => {
      this.dropped = this.full || response.writableLength > 0; // compression never calls a write's callback
      if (this.dropped) server.destroy();
    });
    const drained = (): void => {
      this.full = false;
      this.stop();
    };
    // It must run before a listener that writes again.
    this.drains = response.on("drain", drained).off("drain", drained).prependListener("drain", drained);
  }

  write(bytes: Uint8Array, done: Done | undefined): boolean {
    const written = (): void => {
      if (!this.full) this.stop();
      done?.(); // without an error, because a lost client must not stop the handler
    };
    this.full = !this.server.write(bytes, done && written);
    if (this.full || done !== undefined) this.timer.start(Math.max(bytes.length, this.response.writableLength || 0));
    return !this.full;
  }

  /** Wakes a handler that waits for a client that is gone. */
  wake(): void {
    this.stop();
    this.drains.emit("drain");
  }

  stop(): void {
    this.timer.stop();
  }
}
