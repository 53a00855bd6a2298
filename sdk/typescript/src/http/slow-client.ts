/**
 * A slow client makes the handler wait to write its response. The slow-client timeout limits the sum of those waits. A
 * single wait may last a tenth of the timeout or `stallMinMs`, whichever is longer. If more than `stallBytes` are
 * unsent, the limit on a single wait grows in proportion.
 */
const stallDivisor = 10;
const stallMinMs = 15_000;
const stallBytes = 262_144;

/** Drops a client that holds a handler up for too long, so that the response can still be finished and stored. */
export class SlowClientTimer {
  readonly #stallMs: number;
  readonly #drop: () => void;
  #budgetMs: number;
  #sinceMs = 0;
  #timer: ReturnType<typeof setTimeout> | undefined;

  constructor(timeoutMs: number, drop: () => void) {
    this.#budgetMs = timeoutMs;
    this.#stallMs = Math.max(stallMinMs, timeoutMs / stallDivisor);
    this.#drop = drop;
  }

  /** Call it when the handler starts waiting for the client to read `bytes`. */
  start(bytes: number): void {
    this.stop();
    this.#sinceMs = performance.now();
    this.#timer = setTimeout(this.#drop, Math.min(this.#budgetMs, this.#stallMs * Math.max(1, bytes / stallBytes)));
  }

  stop(): void {
    if (this.#timer === undefined) return;
    clearTimeout(this.#timer);
    this.#timer = undefined;
    this.#budgetMs = Math.max(0, this.#budgetMs - (performance.now() - this.#sinceMs));
  }
}

/**
 * How long a streamed response may continue after its client has gone. An endless stream would otherwise keep its
 * idempotency key claimed forever.
 */
export function abandonedStreamMs(slowClientTimeoutMs: number): number {
  return 2 * slowClientTimeoutMs;
}

const burstBytes = 262_144;
const partBytesMin = 256;

/**
 * Makes a streamed response yield to the event loop regularly after its client has gone. There is no backpressure then,
 * so a stream that always has data would block the loop.
 */
export class Pacer {
  #bytes = 0;

  /** Counts a chunk of the response, and reports whether to yield to the event loop. */
  due(bytes: number): boolean {
    this.#bytes += Math.max(bytes, partBytesMin);
    if (this.#bytes < burstBytes) return false;
    this.#bytes = 0;
    return true;
  }
}
