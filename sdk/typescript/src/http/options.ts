/** What the middleware is made with. */

import type { ClaimOptions, Doer } from "../call.js";
import type { Logger } from "../options.js";
import type { Policy } from "../policy.js";
import { canonicalName, isToken } from "./headers.js";
import type { ServerErrors, StatusRules } from "./judge.js";
import { headerKey, type KeySource } from "./key.js";
import { problemPage } from "./problem.js";
import { type Fingerprint, fingerprintFaults, rawContent } from "./scope.js";

/** The most that any consumer keeps. */
export const responseBytesMax = 512 << 10;

/** Says that the body is not there, and why. */
export const headerOmitted = "Idempotent-Body-Omitted";

/**
 * The headers that are of one connection, one credential or one moment. Those that
 * Connection and Trailer name, and the middleware's own, are treated likewise.
 */
export const never: readonly string[] = [
  "Set-Cookie", "Set-Cookie2", "Authorization", "Www-Authenticate", "Authentication-Info",
  "Proxy-Authorization", "Proxy-Authenticate", "Proxy-Authentication-Info",
  "Connection", "Proxy-Connection", "Keep-Alive", "Te", "Trailer", "Transfer-Encoding", "Upgrade",
  "Date", "Content-Length", "Idempotency-Key", "Access-Control-Expose-Headers",
]; // prettier-ignore

/**
 * Runs a handler once for an event and keeps what it returned: a client is one. Over the
 * service the consumer's failure policy holds, so that a request is answered 503 or runs
 * unprotected while nobody can be asked. One that knows for how long events are
 * remembered has `policy` too.
 */
export interface Backend extends Doer {
  /** As a client's `policy`. */
  policy?(consumer: string, options?: { readonly timeoutMs?: number }): Promise<Pick<Policy, "retentionMs">>;
}

/** `backend`, `consumer` and `principal` are required. `R` is the framework's request. */
export interface IdempotencyOptions<R> {
  readonly backend: Backend;
  /** The service's name in Warifu, which has the policy. */
  readonly consumer: string;
  /**
   * Names whose request it is, for as long as the account lives: an account's ID, not its
   * API key or session, so that a key rotated between two tries changes nothing. It is
   * asked before the body is read, and must not read it. What it throws, and an empty
   * name, is answered 403; the error goes to the log.
   */
  readonly principal: (request: R) => string | Promise<string>;
  /** Finds the key. Default: `headerKey("Idempotency-Key")`. */
  readonly key?: KeySource<R>;
  /**
   * Lets requests without a key through, unprotected. An invalid key is refused all the
   * same. Where the key is not in the body, theirs is left alone: it is not read, and
   * `requestBytesMax` does not hold.
   */
  readonly optional?: boolean;
  /** What needs a key, in capitals; others pass. Default: POST and PATCH; in Stripe's mode POST. */
  readonly methods?: readonly string[];
  /**
   * The path that a key belongs to. Default: that of the request line, whatever a router
   * took off it. A pattern ("/orders/:id") will not do: the same key on two orders would
   * be one request. The host is no part of it, so that a try may come by another name:
   * where hosts are different services, put it in front.
   */
  readonly path?: (request: R) => string;
  /**
   * What must be the same in every try. The default is like `rawContent()`, but it ignores
   * a multipart boundary and the order of form fields.
   */
  readonly fingerprint?: Fingerprint<R>;
  /**
   * When the request was made first, the same in every try, where the request tells (a
   * UUIDv7 key does): with it requests that are older than what is remembered are
   * refused. Default: not known.
   */
  readonly time?: (request: R, key: string) => Date | undefined;
  /**
   * How long a request waits for another with its key to end before it is answered 409;
   * at most 30 s. Default: not at all.
   */
  readonly waitMs?: number;
  /** As for a claim: the handler may run longer, since its lease is extended. Default: the consumer's. */
  readonly leaseMs?: number;
  /** Bounds the body, which is read into memory; more is answered 413. Default: 1 MiB. */
  readonly requestBytesMax?: number;
  /**
   * How much of a response is held back and kept, at most 512 KiB. A longer one is sent
   * as it is made, and stored without its body. Default: 256 KiB. The consumer's own
   * limit holds beside it.
   */
  readonly responseBytesMax?: number;
  /** What a 5xx of the handler means for the key. Default: LEAVE; in Stripe's mode REPLAY. */
  readonly serverErrors?: ServerErrors;
  /** Statuses (300-599) that are stored and replayed, whatever the default and `serverErrors` say. */
  readonly finalStatuses?: readonly number[];
  /** Statuses (300-599) that release the key, in addition to 401, 403, 408, 409, 425 and 429. */
  readonly retryStatuses?: readonly number[];
  /** Unless empty, the only response headers that are stored. */
  readonly allowHeaders?: readonly string[];
  /** Not stored. Cookies, credentials, challenges and what belongs to one connection never are. */
  readonly denyHeaders?: readonly string[];
  /** The header that says "true" on replays, and is on nothing else. Default: Idempotent-Replayed. */
  readonly replayedHeader?: string;
  /** What the types of problems begin with. Default: the page of the project that describes them. */
  readonly problemBase?: string;
  /**
   * Answers as Stripe does: a key belongs to the account alone, another endpoint or
   * content under it is 400, 5xx are replayed unless `serverErrors` says otherwise, only
   * POST has keys, problems also carry an "error" member, and Stripe-Should-Retry says
   * what to do.
   */
  readonly stripe?: boolean;
  /** Gets what clients are not told; never keys, names or contents. Default: set-up errors go to the console. */
  readonly logger?: Logger;
}

/** The options with their defaults, as far as they do not depend on the framework. */
export interface Settings extends StatusRules {
  readonly backend: Backend;
  readonly consumer: string;
  readonly methods: readonly string[];
  readonly stripe: boolean;
  readonly optional: boolean;
  readonly claim: ClaimOptions;
  readonly requestBytesMax: number;
  readonly responseBytesMax: number;
  readonly allow: readonly string[];
  readonly deny: readonly string[];
  readonly expose: readonly string[];
  readonly replayedHeader: string;
  readonly problemBase: string;
  readonly logger: Logger;
  /** Gets what only the developer can fix. */
  readonly errorLogger: Pick<Logger, "warn">;
  readonly defaultFingerprint: boolean;
  /** The largest status that the framework can send. */
  readonly statusMax: number;
}

/** Settings with what reads a request. */
export interface Reading<R> extends Settings {
  readonly principal: (request: R) => string | Promise<string>;
  readonly key: KeySource<R>;
  readonly path: ((request: R) => string) | undefined;
  readonly fingerprint: Fingerprint<R>;
  readonly time: ((request: R, key: string) => Date | undefined) | undefined;
}

export const headerIdempotencyKey = "Idempotency-Key";
export const headerExpires = "Idempotency-Expires";

const waitMaxMs = 30_000;
const leaseMinMs = 1000;
const leaseMaxMs = 24 * 3_600_000;

/** Fills in the defaults, and throws one TypeError that names all faults. */
export function settingsOf<R>(o: IdempotencyOptions<R>, statusMax: number, who = "http"): Reading<R> {
  const stripe = o.stripe ?? false;
  const replayedHeader = o.replayedHeader ?? "Idempotent-Replayed";
  const expose = [replayedHeader, headerExpires, headerOmitted, headerIdempotencyKey, "Retry-After", "Link"];
  const s: Reading<R> = {
    backend: o.backend,
    consumer: o.consumer,
    principal: o.principal,
    key: o.key ?? headerKey(headerIdempotencyKey),
    optional: o.optional ?? false,
    methods: o.methods?.length ? o.methods : stripe ? ["POST"] : ["POST", "PATCH"],
    path: o.path,
    fingerprint: o.fingerprint ?? rawContent(),
    time: o.time,
    claim: { ...(o.waitMs ? { waitMs: o.waitMs } : {}), ...(o.leaseMs ? { leaseMs: o.leaseMs } : {}) },
    requestBytesMax: o.requestBytesMax ?? 1 << 20,
    responseBytesMax: o.responseBytesMax ?? 256 << 10, // as many as a consumer keeps by default
    serverErrors: o.serverErrors ?? (stripe ? "REPLAY" : "LEAVE"),
    finalStatuses: o.finalStatuses ?? [],
    retryStatuses: o.retryStatuses ?? [],
    allow: (o.allowHeaders ?? []).map(canonicalName),
    deny: [...(o.denyHeaders ?? []), ...expose.slice(0, 3)].map(canonicalName),
    expose,
    replayedHeader: canonicalName(replayedHeader),
    problemBase: o.problemBase ?? problemPage,
    stripe,
    logger: o.logger ?? { debug: () => undefined, warn: () => undefined },
    errorLogger: o.logger ?? console,
    defaultFingerprint: o.fingerprint === undefined,
    statusMax,
  };
  const faults = faultsOf(o, s);
  if (faults.length > 0) throw new TypeError(`warifu: ${who}: ${faults.join("\n")}`);
  return s;
}

function faultsOf<R>(o: IdempotencyOptions<R>, s: Reading<R>): string[] {
  const { waitMs = 0, leaseMs = leaseMinMs } = o;
  const headers = [...(o.allowHeaders ?? []), ...(o.denyHeaders ?? []), o.replayedHeader ?? "x"];
  const rules: readonly (readonly [bad: boolean, fault: string])[] = [
    [!hasMethod(o.backend, "do"), "backend is missing"],
    [typeof o.consumer !== "string" || !/^[A-Za-z0-9._/-]{1,128}$/.test(o.consumer), "consumer must be 1-128 characters of [A-Za-z0-9._/-]"],
    [typeof o.principal !== "function", "principal is missing: keys of different callers must stay apart"],
    ...s.key.faults.map((fault): readonly [boolean, string] => [true, `the key: ${fault}`]),
    ...s.methods
      .filter((m) => !isToken(m) || m !== m.toUpperCase())
      .map((m): readonly [boolean, string] => [true, `methods: ${JSON.stringify(m)} is no method: they are in capitals`]),
    ...fingerprintFaults(s.fingerprint).map((fault): readonly [boolean, string] => [true, fault]),
    [!within(waitMs, 0, waitMaxMs), "waitMs must be 0-30000"],
    [!within(leaseMs, leaseMinMs, leaseMaxMs), "leaseMs must be 1000-86400000"],
    [!within(s.requestBytesMax, 0, Number.MAX_SAFE_INTEGER), "requestBytesMax must not be negative"],
    [!within(s.responseBytesMax, 0, responseBytesMax), `responseBytesMax must be 0-${String(responseBytesMax)}`],
    [!["LEAVE", "RELEASE", "REPLAY"].includes(s.serverErrors), "serverErrors: no such policy"],
    [
      ![...s.finalStatuses, ...s.retryStatuses].every((status) => Number.isInteger(status) && within(status, 300, 599)),
      "finalStatuses and retryStatuses must be integers within 300-599",
    ],
    [s.finalStatuses.some((status) => s.retryStatuses.includes(status)), "a status is in both finalStatuses and retryStatuses"],
    ...headers
      .filter((name) => !isToken(name))
      .map((name): readonly [boolean, string] => [true, `header ${JSON.stringify(name)} is no header name`]),
    ...s.allow
      .filter((name) => never.includes(name))
      .map((name): readonly [boolean, string] => [true, `allowHeaders: ${name} is never stored`]),
    [/[<> "]/.test(s.problemBase), "problemBase is no URI"],
  ];
  return rules.flatMap(([bad, fault]) => (bad ? [fault] : []));
}

/** Plain JavaScript may pass anything. */
export function hasMethod(value: unknown, name: string): boolean {
  return typeof value === "object" && value !== null && typeof Reflect.get(value, name) === "function";
}

function within(n: number, min: number, max: number): boolean {
  return n >= min && n <= max; // NaN is neither
}
