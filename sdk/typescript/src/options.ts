/** What a client is made with. */

import type { Transport } from "@connectrpc/connect";
import { timerMaxMs } from "./clock.js";
import type { Journal } from "./journal.js";
import type { FailurePolicy } from "./policy.js";
import type { Reconciled } from "./settlement.js";
import type { Tracing } from "./tracing.js";

/** Everything has a default but the URL and the API key. */
export interface ClientOptions {
  /** The server, "http://127.0.0.1:8080" for one. Default: WARIFU_URL, where there is an environment. */
  readonly url?: string;
  /** The credential, which also names the tenant. Default: WARIFU_API_KEY. */
  readonly apiKey?: string;
  /**
   * Replaces the client's own way altogether: HTTP/2 by `http2Transport` of `@warifu/client/node`, or a
   * server in the same process. The URL may then be missing, and the API key too, which
   * is sent all the same where it is given.
   */
  readonly transport?: Transport;
  /**
   * Makes the requests; `globalThis.fetch` for one, where a proxy or a test is set up for it.
   * Default: Node's own HTTP client in Node, which takes half the time, and the global fetch
   * elsewhere, and in a Node before 20.16.
   */
  readonly fetch?: typeof globalThis.fetch;
  /** Bounds one try of one call; a call's own `timeoutMs` bounds all of them. Default: 5,000. */
  readonly tryTimeoutMs?: number;
  readonly retry?: RetryPolicy;
  readonly batching?: Batching;
  /** Default: AS_DECLARED. */
  readonly failurePolicy?: FailurePolicy;
  /**
   * How many bytes of recently completed events of FAIL_OPEN consumers the client
   * remembers, so that their duplicates are found also while nobody can be asked. 0:
   * none. Default: 16 MiB. Clients without such consumers use none of it.
   */
  readonly memoryBytes?: number;
  /** Where unprotected runs are kept until they are reconciled. Default: `memoryJournal()`. */
  readonly journal?: Journal;
  /** Is told what became of each unprotected run, one after the other; again after a crash. */
  readonly onReconciled?: (reconciled: Reconciled) => void;
  /** How long `close` resends pending completions, and then how long it reconciles the journal. Default: 5,000. */
  readonly closeTimeoutMs?: number;
  /**
   * Has `lookup` asked once more when it has no answer after so long, where the budget of
   * resends pays for it; the first answer counts. Default: 0, never.
   */
  readonly hedgingMs?: number;
  /**
   * Where the client reports retries and lost leases; `console` fits. It is never given event
   * IDs, results or keys. Default: nowhere.
   */
  readonly logger?: Logger;
  /** Has spans made of calls and requests: `tracing` of `@warifu/client/otel`. Default: none, at no cost. */
  readonly tracing?: Tracing;
}

/**
 * How a call without an answer is sent again, always with the same attempt ID. Received
 * refusals are never sent again.
 *
 * A budget shared by all calls of the client keeps resends few when a server is down. It
 * counts calls, not requests: a resend costs one token, or two after a time-out; a success
 * earns a tenth. A client that has done little lately has 10 tokens, a busy one a tenth of
 * the calls that succeeded in the last 10 s, and completions half as many for themselves
 * when these are spent.
 */
export interface RetryPolicy {
  /** How often a call is sent at most: 1-10. Default: 3. */
  readonly tries?: number;
  /**
   * Before try n+1 the client waits a random share of min(`delayMaxMs`, `delayMinMs`·2ⁿ⁻¹),
   * after what the server asked for. Default: 50.
   */
  readonly delayMinMs?: number;
  /** Default: 2,000, and at least `delayMinMs`. */
  readonly delayMaxMs?: number;
}

/**
 * How concurrent calls share requests. A call goes out at once while a sender is free;
 * those that come while all are at work share the next request.
 */
export interface Batching {
  /** How many calls one request carries at most: 1-500. Default: 500. */
  readonly itemsMax?: number;
  /** How many requests of a kind are under way at most: 1-64. Default: 2. */
  readonly senders?: number;
}

/** What the client reports to. */
export interface Logger {
  /** Of resends. */
  debug(message: string, fields: Readonly<Record<string, unknown>>): void;
  /** Of what somebody may have to look at. */
  warn(message: string, fields: Readonly<Record<string, unknown>>): void;
}

/** The options with their defaults. */
export interface Config {
  readonly url: string;
  readonly apiKey: string;
  readonly transport: Transport | undefined;
  readonly fetch: typeof globalThis.fetch | undefined;
  readonly tryTimeoutMs: number;
  readonly tries: number;
  readonly delayMinMs: number;
  readonly delayMaxMs: number;
  readonly itemsMax: number;
  readonly senders: number;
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
const itemsMax = 500; // the contract's bound for one batch
const sendersMax = 64;

/** Fills in the defaults, and throws one TypeError that names all faults. */
export function configOf(o: ClientOptions): Config {
  const environment = o.transport === undefined;
  const delayMinMs = o.retry?.delayMinMs ?? 50;
  const config: Config = {
    url: o.url ?? (environment ? env("WARIFU_URL") : ""),
    apiKey: (o.apiKey ?? (environment ? env("WARIFU_API_KEY") : "")).trim(), // files end in a newline
    transport: o.transport,
    fetch: o.fetch,
    tryTimeoutMs: timed(o.tryTimeoutMs),
    tries: o.retry?.tries ?? 3,
    delayMinMs,
    delayMaxMs: o.retry?.delayMaxMs ?? Math.max(2000, delayMinMs),
    itemsMax: o.batching?.itemsMax ?? itemsMax,
    senders: o.batching?.senders ?? 2,
    failurePolicy: o.failurePolicy ?? "AS_DECLARED",
    memoryBytes: o.memoryBytes ?? 16 << 20,
    journal: o.journal,
    onReconciled: o.onReconciled,
    closeTimeoutMs: timed(o.closeTimeoutMs),
    hedgingMs: o.hedgingMs ?? 0,
    logger: { debug: quietly(o.logger, "debug"), warn: quietly(o.logger, "warn") },
    tracing: o.tracing,
  };
  const faults = faultsOf(config);
  if (faults.length > 0) throw new TypeError(`warifu: new client: ${faults.join("\n")}`);
  return config;
}

function faultsOf(c: Config): string[] {
  const rules: readonly (readonly [good: boolean, fault: string])[] = [
    [within(c.tries, 1, triesMax), `retry: tries must be 1-${String(triesMax)}`],
    [c.delayMinMs >= 0 && c.delayMaxMs >= c.delayMinMs, "retry: 0 ≤ minimum delay ≤ maximum delay does not hold"],
    [c.tryTimeoutMs > 0, "timeout must be above 0"],
    [within(c.itemsMax, 1, itemsMax), `batching: items must be 1-${String(itemsMax)}`],
    [within(c.senders, 1, sendersMax), `batching: senders must be 1-${String(sendersMax)}`],
    [["AS_DECLARED", "FAIL_CLOSED", "FAIL_OPEN"].includes(c.failurePolicy), "failure policy: unknown"],
    [c.memoryBytes >= 0, "memory: must not be negative"],
    [c.closeTimeoutMs > 0, "close timeout must be above 0"],
    [c.hedgingMs >= 0, "hedging: must not be negative"],
    [/^[!-~]*$/.test(c.apiKey), "API key: not printable ASCII"],
    [c.transport !== undefined || isURL(c.url), "URL: want http(s)://host:port, as an argument or in WARIFU_URL"],
    [c.transport !== undefined || c.apiKey !== "", "API key: missing; use apiKey or WARIFU_API_KEY"],
  ];
  return rules.flatMap(([good, fault]) => (good ? [] : [fault]));
}

function within(n: number, min: number, max: number): boolean {
  return Number.isInteger(n) && n >= min && n <= max;
}

/** Of credentials and queries fetch would make an error that looks like an outage. */
function isURL(text: string): boolean {
  return /^https?:\/\/[^/?#@]+(\/[^?#]*)?$/i.test(text) && URL.canParse(text);
}

/** A time that is given once, as far as timers go: above, they go off at once. */
function timed(ms = 5000): number {
  return Math.min(ms, timerMaxMs);
}

/** A log that fails costs a line, and no completion: most is logged between an effect and its completion. */
function quietly(logger: Logger | undefined, level: keyof Logger): Logger["warn"] {
  return (message, fields) => {
    try {
      logger?.[level](message, fields);
    } catch {
      // There is nowhere else to say it.
    }
  };
}

/** Workers and browsers have no environment. */
function env(name: string): string {
  // Nobody declares it for every platform; what is there is looked at before it is used.
  const { process } = globalThis as { process?: { env?: Record<string, string | undefined> } };
  return process?.env?.[name] ?? "";
}
