/** Sends a busy client's batches on streams, which cost much less than HTTP requests. HTTP remains the fallback. */

import type { Logger } from "../api/options.js";
import type { Pairing } from "../batch/lane.js";
import { leaseClock, sleep } from "../runtime/clock.js";
import type { UnaryCall } from "./http.js";
import { encodeHeader, pairBytesMax } from "./stream-frames.js";
import { OpeningPolicy } from "./stream-opening.js";
import { type StreamCall, type StreamEnd, type StreamOwner, Stream } from "./stream.js";
import type { OpenSocket } from "./websocket.js";

/** The batched methods, which no caller can cancel. Long polls stay on HTTP, where the server sees a client leave. */
const carried = /\/(BatchClaim|BatchComplete|Extend|Save)$/;
/** For how many requests a server counts as near after one has shown it. */
const nearRequests = 256;
/** Covers the time after which the shipped nginx gives an upgrade to another server. */
const replaceTimeoutMs = 2500;

export interface StreamPoolConfig {
  readonly url: string;
  readonly loadSockets: () => Promise<OpenSocket>;
  readonly http: UnaryCall;
  /** Called when a stream times out. The HTTP connections may lead to the same server. */
  readonly onTimeout: () => void;
  readonly logger: Logger;
}

export class StreamPool implements StreamOwner, Pairing {
  /** All streams that have opened. The most recently used of the idle ones is last. */
  readonly #open = new Set<Stream>();
  readonly #idle: Stream[] = [];
  /** The attempt to open a stream. */
  #opening: { stream?: Stream; readonly httpWorks: boolean } | undefined;
  /** Set while calls wait for that stream, because it replaces a lost one. It aborts when the attempt ends. */
  #replacing: AbortController | undefined;
  readonly #policy = new OpeningPolicy();
  #pair: StreamCall[] | undefined;
  #nearRequests = 0;
  #closed = false;

  readonly #config: StreamPoolConfig;

  constructor(config: StreamPoolConfig) {
    this.#config = config;
  }

  readonly call: UnaryCall = (path, headers, body, options) => {
    const unbatched = options.signal !== undefined && path.endsWith("/Save"); // the report of a failure
    if (!carried.test(path) || unbatched || options.newConnection === true) {
      return this.#config.http(path, headers, body, options);
    }
    const { timeoutMs } = options;
    const start = (leftMs: number): Promise<Uint8Array> => this.#start(path, headers, body, leftMs);
    if (this.#replacing === undefined || this.#idle.length > 0) return start(timeoutMs);
    const sinceMs = leaseClock();
    const replaced = sleep(Math.min(replaceTimeoutMs, timeoutMs / 2), this.#replacing.signal);
    return replaced.then(() => start(Math.max(timeoutMs - (leaseClock() - sinceMs), timeoutMs / 2)));
  };

  get pairs(): boolean {
    return this.#nearRequests > 0 && this.#open.size > 0;
  }

  pair<T>(makeCalls: () => T): T {
    const calls: StreamCall[] = (this.#pair = []);
    try {
      return makeCalls();
    } finally {
      this.#pair = undefined;
      if (calls.length === 2 && (calls[0]?.body.length ?? 0) <= pairBytesMax) this.#send(calls);
      else for (const call of calls) this.#send([call]);
    }
  }

  /** Counts an HTTP call whose response offered a stream. Calls use HTTP only if no stream is free, so the pool grows. */
  offered(): void {
    const nowMs = leaseClock();
    this.#policy.count(nowMs);
    // One stream at a time is unproven, so a proxy that drops calls stalls only one request.
    if (this.#policy.shouldOpen(nowMs) && [...this.#open].every(({ proven }) => proven)) this.#startOpening(true);
  }

  close(): void {
    this.#closed = true;
    for (const stream of [this.#opening?.stream, ...this.#open]) stream?.close();
  }

  onIdle(stream: Stream, near: boolean): void {
    this.#policy.count(leaseClock());
    this.#nearRequests = near ? nearRequests : Math.max(this.#nearRequests - 1, 0);
    this.#idle.push(stream);
    if (stream.proven) {
      this.#policy.worked();
      return;
    }
    this.#open.add(stream);
    this.#endOpening();
  }

  onEnd(stream: Stream, end: StreamEnd, cause: unknown): void {
    if (!this.#open.delete(stream)) {
      this.#notOpened(end, cause);
      return;
    }
    const at = this.#idle.indexOf(stream);
    if (at >= 0) this.#idle.splice(at, 1);
    if (end === "retired") return;
    this.#failed();
    if (end === "timeout") this.#config.onTimeout();
    if (!stream.proven) this.#pause(end, true, cause); // the next stream may fail in the same way, so the retry must use HTTP
    else if (end === "lost") this.#replace();
  }

  #start(path: string, headers: Parameters<UnaryCall>[1], body: Uint8Array<ArrayBuffer>, timeoutMs: number): Promise<Uint8Array> {
    return new Promise((resolve, reject) => {
      const sendOverHTTP = (): void => {
        this.#config.http(path, headers, body, { timeoutMs }).then(resolve, (error: unknown) => {
          this.#failed();
          call.reject(error);
        });
      };
      const call: StreamCall = { header: encodeHeader(path, timeoutMs, headers), body, timeoutMs, resolve, reject, sendOverHTTP };
      if (this.#pair === undefined) this.#send([call]);
      else this.#pair.push(call);
    });
  }

  #send(calls: StreamCall[]): void {
    for (let stream = this.#idle.pop(); stream !== undefined; stream = this.#idle.pop()) {
      if (stream.send(calls)) return;
    }
    for (const call of calls) call.sendOverHTTP();
  }

  /** Closes the idle streams, which probably lead to the same broken server. Trying each would use up a call's retries. */
  #failed(): void {
    this.#policy.resetCount();
    for (const stream of this.#idle.splice(0)) stream.close();
  }

  /**
   * Opens a stream after one was cut off. nginx does that to a frozen server, but would still give it the retries. It marks
   * the server as down only when a request times out, and it can pass an upgrade on to another server, unlike a call.
   */
  #replace(): void {
    this.#startOpening(false);
    if (this.#opening !== undefined) this.#replacing ??= new AbortController();
  }

  #startOpening(httpWorks: boolean): void {
    if (this.#opening !== undefined || this.#closed) return;
    const opening: { stream?: Stream; httpWorks: boolean } = (this.#opening = { httpWorks });
    const url = `${this.#config.url.replace(/^http/i, "ws").replace(/\/+$/, "")}/warifu.v1.Stream`;
    this.#config
      .loadSockets()
      .then((open) => {
        if (this.#closed) this.#endOpening();
        else opening.stream = new Stream(open, url, this);
      })
      .catch((error: unknown) => this.#notOpened("lost", error));
  }

  #notOpened(end: StreamEnd, error: unknown): void {
    this.#pause(end, this.#opening?.httpWorks === true && !this.#closed, error);
    this.#endOpening();
  }

  #pause(end: StreamEnd, httpWorks: boolean, error: unknown): void {
    if (this.#policy.pause(end, httpWorks, leaseClock())) {
      const message = "warifu: cannot open a WebSocket stream, so calls use HTTP, which is slower; see reference/streams.md";
      this.#config.logger.warn(message, { error });
    }
  }

  #endOpening(): void {
    this.#replacing?.abort();
    this.#opening = this.#replacing = undefined;
  }
}
