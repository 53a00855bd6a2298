/** A client's options, their defaults and their validation. */

import type { Transport } from "@connectrpc/connect";
import { utf8, wellFormed } from "../encoding/text.js";
import type { Journal } from "../journal/journal.js";
import { timerMaxMs } from "../runtime/clock.js";
import type { Tracing } from "../tracing/tracing.js";
import type { Doer } from "./call.js";
import type { FailurePolicy } from "./policy.js";
import type { Reconciled } from "./settlement.js";

/** Options for `createClient`. Only the URL and the API key are required, and both can come from the environment. */
export interface ClientOptions {
  /** The server's URL, such as "http://127.0.0.1:8080". Default: the environment variable WARIFU_URL. */
  readonly url?: string;
  /**
   * The API key, which also identifies the tenant. Pass `keyFile()` from `@warifu/client/node` to follow a file. Default:
   * the environment variable WARIFU_API_KEY. If that is empty, the client on Node, Bun or Deno follows the file that
   * WARIFU_API_KEY_FILE names.
   */
  readonly apiKey?: string | KeySource;
  /** Pass `observe` from `@warifu/client/observe` to run every handler and only report duplicates. Default: off. */
  readonly observe?: ((options: ClientOptions) => Doer) | undefined;
  /**
   * A name for this process in the history of each event that it claims, such as a pod name. At most 128 bytes of
   * UTF-8 without NUL. Default: none.
   */
  readonly worker?: string | undefined;
  /**
   * Replaces the built-in transport, for example with `http2Transport` from `@warifu/client/node` or an in-process
   * server. `url` and `apiKey` are then optional and are not read from the environment. The client still sends
   * `apiKey` if you set it.
   */
  readonly transport?: Transport;
  /**
   * The function that sends requests. Pass `globalThis.fetch` if a proxy or a test stub is set up on it. Default:
   * on Node its HTTP client, which is faster, and the global fetch elsewhere.
   *
   * Without this option and `transport`, a busy client on Node, Bun or Deno sends its batches on WebSocket streams, which
   * are faster still. On Node and Deno that needs the `ws` package, which bundlers leave out: install it beside a bundle.
   */
  readonly fetch?: typeof globalThis.fetch;
  /**
   * The time limit for one try of a call. A call's `timeoutMs` limits all of its tries together. Default: 5,000.
   * With Node's HTTP client, a TLS handshake has the same limit, and the try's time starts after it.
   *
   * If less than three timeouts remain of a lease, the client repeats a silent renewal every 0.5 s. It also renews
   * such a lease until the completion ends.
   *
   * Behind a TCP load balancer, connections to a frozen server stay open. The client leaves them when a try times out.
   * A claim's `waitMs` adds to that time. The balancer needs a health check, or new connections can reach the frozen
   * server too. After a timeout:
   *
   * - The client closes its idle streams.
   * - With Node's HTTP client, the client closes its idle connections.
   * - `http2Transport` closes its connection, unless other requests are succeeding on it.
   * - With `fetch`, Node closes idle HTTP/1.1 connections by itself, after 4 s by default. On Bun, the client uses a
   *   new connection for each request for 30 s. With Deno's global `fetch`, it starts a new connection pool.
   * - In a browser, or with your own `transport` or dispatcher, the client only aborts the request.
   */
  readonly tryTimeoutMs?: number;
  readonly retry?: RetryPolicy;
  readonly batching?: Batching;
  /** Whether claims fail open or closed during an outage. The default, AS_DECLARED, follows each consumer's policy. */
  readonly failurePolicy?: FailurePolicy;
  /**
   * The size of the cache of recently completed events, which detects duplicates during an outage. Only FAIL_OPEN
   * consumers use it. 0 disables it. Default: 16 MiB.
   */
  readonly memoryBytes?: number;
  /** Where unprotected runs are kept until they are reconciled. Default: `memoryJournal()`. */
  readonly journal?: Journal;
  /**
   * Called with the reconciliation result of each unprotected run, one at a time. A run may be reported again after
   * a crash.
   */
  readonly onReconciled?: (reconciled: Reconciled) => void;
  /**
   * The time limit for each step of `close`: resending completions, resending releases and reconciling the journal.
   * Default: 5,000.
   */
  readonly closeTimeoutMs?: number;
  /**
   * Sends a second `lookup` request if the first has no response after this long and the retry budget allows it. The
   * first response is used. Default: 0, which disables hedging.
   */
  readonly hedgingMs?: number;
  /**
   * Receives reports of retries and lost leases. You can pass `console`. The client never logs event IDs, results or
   * API keys. Default: no logging.
   */
  readonly logger?: Logger;
  /** Creates spans for calls and requests. Pass `tracing()` from `@warifu/client/otel`. Default: no tracing. */
  readonly tracing?: Tracing;
}

/** Calls `send` with the current API key. It may call it again with another key if the server refuses the first. */
export type KeySource = <T>(send: (key: string) => Promise<T>) => Promise<T>;

/**
 * Configures retries of calls that got no decision. A retry always uses the same attempt ID. The client does not retry
 * a definite rejection.
 *
 * All calls of a client share a retry budget of tokens, which limits the load on a failing server. Each call in a batch
 * counts separately. A retry costs one token, or two after a timeout, and a success earns a tenth of a token. An idle
 * client has 10 tokens, and a busy one has about one for every ten successful calls in the last 10 s. Completions can
 * also draw on a reserve that is half as large.
 */
export interface RetryPolicy {
  /** The maximum number of tries per call: 1-10. Default: 3. */
  readonly tries?: number;
  /**
   * The initial backoff. Before try n+1, the client waits for any delay that the server requested, plus a random
   * fraction of min(`delayMaxMs`, `delayMinMs`·2ⁿ⁻¹). Default: 50.
   */
  readonly delayMinMs?: number;
  /** The maximum backoff. Default: 2,000, or `delayMinMs` if that is larger. */
  readonly delayMaxMs?: number;
}

/**
 * Configures how concurrent calls are batched. A call is sent at once if fewer than `senders` requests are in flight.
 * Otherwise it waits and shares the next request with other waiting calls. On workerd, calls never wait.
 */
export interface Batching {
  /** The maximum number of calls in one request: 1-500. Default: 500. */
  readonly itemsMax?: number;
  /**
   * The maximum number of requests in flight for each operation: 1-64. Default: 2. Unless you set it, a client with few
   * calls in flight and a stream to a near server sends its claims and completions together, one request at a time.
   */
  readonly senders?: number;
}

/** Receives the client's log messages. */
export interface Logger {
  /** Logs retries. */
  debug(message: string, fields: Readonly<Record<string, unknown>>): void;
  /** Logs problems that may need attention. */
  warn(message: string, fields: Readonly<Record<string, unknown>>): void;
}

export interface Config {
  readonly url: string;
  readonly apiKey: string | KeySource;
  readonly worker: string;
  readonly transport: Transport | undefined;
  readonly fetch: typeof globalThis.fetch | undefined;
  readonly tryTimeoutMs: number;
  readonly tries: number;
  readonly delayMinMs: number;
  readonly delayMaxMs: number;
  readonly itemsMax: number;
  readonly senders: number;
  readonly sharedLane: boolean;
  readonly failurePolicy: FailurePolicy;
  readonly memoryBytes: number;
  readonly journal: Journal | undefined;
  readonly onReconciled: ((reconciled: Reconciled) => void) | undefined;
  readonly closeTimeoutMs: number;
  readonly hedgingMs: number;
  readonly logger: Logger;
  readonly tracing: Tracing | undefined;
}

const triesMax = 10;
const itemsMax = 500; // the protocol's limit for one batch
const sendersMax = 64;

/** Fills in the defaults. Throws one TypeError that lists every invalid option. */
export function configOf(o: ClientOptions): Config {
  const environment = o.transport === undefined;
  const apiKey = o.apiKey ?? (environment ? env("WARIFU_API_KEY") : "");
  const delayMinMs = o.retry?.delayMinMs ?? 50;
  const config: Config = {
    url: o.url ?? (environment ? env("WARIFU_URL") : ""),
    apiKey: typeof apiKey === "function" ? apiKey : apiKey.trim(), // a key from a file may end in a newline
    worker: o.worker ?? "",
    transport: o.transport,
    fetch: o.fetch,
    tryTimeoutMs: timeoutOf(o.tryTimeoutMs),
    tries: o.retry?.tries ?? 3,
    delayMinMs,
    delayMaxMs: o.retry?.delayMaxMs ?? Math.max(2000, delayMinMs),
    itemsMax: o.batching?.itemsMax ?? itemsMax,
    senders: o.batching?.senders ?? 2,
    sharedLane: o.batching?.senders === undefined,
    failurePolicy: o.failurePolicy ?? "AS_DECLARED",
    memoryBytes: o.memoryBytes ?? 16 << 20,
    journal: o.journal,
    onReconciled: o.onReconciled,
    closeTimeoutMs: timeoutOf(o.closeTimeoutMs),
    hedgingMs: o.hedgingMs ?? 0,
    logger: { debug: safeLog(o.logger, "debug"), warn: safeLog(o.logger, "warn") },
    tracing: o.tracing,
  };
  const errors = validate(config);
  if (errors.length > 0) throw new TypeError(`warifu: new client: ${errors.join("\n")}`);
  return config;
}

function validate(c: Config): string[] {
  const rules: readonly (readonly [valid: boolean, message: string])[] = [
    [inRange(c.tries, 1, triesMax), `retry tries must be 1-${triesMax}`],
    [c.delayMinMs >= 0 && c.delayMaxMs >= c.delayMinMs, "minimum retry delay must be between 0 and the maximum delay"],
    [c.tryTimeoutMs > 0, "timeout must be positive"],
    [inRange(c.itemsMax, 1, itemsMax), `batch size must be 1-${itemsMax}`],
    [inRange(c.senders, 1, sendersMax), `batch senders must be 1-${sendersMax}`],
    [["AS_DECLARED", "FAIL_CLOSED", "FAIL_OPEN"].includes(c.failurePolicy), "unknown failure policy"],
    [c.memoryBytes >= 0, "memory size must not be negative"],
    [c.closeTimeoutMs > 0, "close timeout must be positive"],
    [c.hedgingMs >= 0, "hedging delay must not be negative"],
    [typeof c.apiKey === "function" || /^[!-~]*$/.test(c.apiKey), "API key must be printable ASCII without spaces"],
    [isWorker(c.worker), "worker name must be at most 128 bytes of UTF-8 without NUL"],
    [c.transport !== undefined || isURL(c.url), "URL must be http(s)://host:port; pass it as an argument or set WARIFU_URL"],
    [c.transport !== undefined || c.apiKey !== "", "apiKey or WARIFU_API_KEY is required"],
  ];
  return rules.flatMap(([valid, message]) => (valid ? [] : [message]));
}

function inRange(n: number, min: number, max: number): boolean {
  return Number.isInteger(n) && n >= min && n <= max;
}

function isWorker(name: unknown): boolean {
  return typeof name === "string" && wellFormed(name) && !name.includes("\0") && utf8(name).length <= 128;
}

/** Rejects a URL with credentials or a query, for which fetch would fail with an error that looks like an outage. */
function isURL(text: string): boolean {
  return /^https?:\/\/[^/?#@]+(\/[^?#]*)?$/i.test(text) && URL.canParse(text);
}

/** Applies the default timeout and caps it at `timerMaxMs`, above which a JavaScript timer fires immediately. */
function timeoutOf(ms = 5000): number {
  return Math.min(ms, timerMaxMs);
}

/** Ignores errors from the logger. An exception between a handler's effect and its completion would lose the completion. */
function safeLog(logger: Logger | undefined, level: keyof Logger): Logger["warn"] {
  return (message, fields) => {
    try {
      logger?.[level](message, fields);
    } catch {
      // There is nowhere else to report it.
    }
  };
}

/** Reads an environment variable. Returns "" in workers and browsers. */
function env(name: string): string {
  // Not every platform declares `process`, so each level is optional.
  const { process } = globalThis as { process?: { env?: Record<string, string | undefined> } };
  return process?.env?.[name] ?? "";
}
