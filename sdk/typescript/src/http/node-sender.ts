import type { EventEmitter } from "node:events";
import type { ServerResponse } from "node:http";
import type { Callback, Methods } from "./node-methods.js";
import { Pacer, SlowClientTimer } from "./slow-client.js";

/** Writes a streamed body while the handler runs, and disconnects a client that is too slow. */
export class NodeSender {
  dropped = false;
  private full = false;
  private disconnected = false;
  private readonly pacer = new Pacer();
  /** Write callbacks, which Node may never call after a disconnect. */
  private readonly pending = new Set<() => void>();
  private readonly timer: SlowClientTimer;
  /**
   * The emitter of "drain" events, normally the response. Compression middleware that is mounted before Warifu's
   * redirects "drain" listeners to a zlib stream. The emitter is then that stream, which `response.on` returns.
   */
  private readonly drains: EventEmitter;

  /** Create the sender after the headers are sent. `original` holds the response's unpatched methods. */
  constructor(
    private readonly response: ServerResponse,
    private readonly original: Methods,
    timeoutMs: number,
  ) {
    this.timer = new SlowClientTimer(timeoutMs, () => {
      // Drop the client only if data is waiting for it. A pending callback is no proof, because compression delays those.
      this.dropped = this.full || response.writableLength > 0;
      if (this.dropped) original.destroy();
    });
    const drained = (): void => {
      this.full = false;
      this.stop();
    };
    // Prepend `drained`, so that it runs before any listener that writes again. `on` is called only because it returns
    // the emitter, and `off` undoes it. Avoid `response.on`, which compression middleware mounted after Warifu's may
    // have replaced.
    this.drains = original.on("drain", drained).off("drain", drained).prependListener("drain", drained);
  }

  write(bytes: Uint8Array, done: Callback | undefined): boolean {
    if (this.disconnected) return this.discard(bytes, done);
    const written = (): void => {
      if (!this.pending.delete(written)) return;
      if (!this.full) this.stop();
      done?.(); // without an error, because a lost client must not stop the handler
    };
    if (done !== undefined) this.pending.add(written);
    this.full = !this.original.write(bytes, done && written);
    if (this.full || done !== undefined) this.timer.start(Math.max(bytes.length, this.response.writableLength || 0));
    return !this.full;
  }

  private discard(bytes: Uint8Array, done: Callback | undefined): boolean {
    if (done !== undefined) setImmediate(done);
    if (!this.full && this.pacer.due(bytes.length)) {
      this.full = true;
      setImmediate(() => this.drains.emit("drain"));
    }
    return !this.full;
  }

  /** Wakes a handler that waits for a client that is gone, and discards later writes. */
  disconnect(): void {
    this.disconnected = true;
    this.stop();
    for (const written of this.pending) written();
    this.drains.emit("drain");
  }

  stop(): void {
    this.timer.stop();
  }
}
