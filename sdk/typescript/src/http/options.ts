/** The idempotency middleware's options. */

import type { ClaimOptions, Doer } from "../api/call.js";
import type { EventRecord } from "../api/event.js";
import type { Logger } from "../api/options.js";
import type { Policy } from "../api/policy.js";
import type { Fingerprint } from "./fingerprint.js";
import type { ServerErrors } from "./key-action.js";
import type { KeySource } from "./key.js";
import type { Scope, TrailingSlash } from "./scope.js";

/** The highest limit on the size of a stored result that a consumer's policy can set. */
export const responseBytesMax = 512 << 10;

/** The header that says why a replayed response has no body. */
export const headerOmitted = "Idempotent-Body-Omitted";

/**
 * Response headers that are never stored for replay, because they are specific to one connection, credential or
 * response. The middleware's own headers, and any header listed in Connection or Trailer, are not stored either.
 */
export const neverStoredHeaders: readonly string[] = [
  "Set-Cookie", "Set-Cookie2", "Authorization", "Www-Authenticate", "Authentication-Info",
  "Proxy-Authorization", "Proxy-Authenticate", "Proxy-Authentication-Info",
  "Connection", "Proxy-Connection", "Keep-Alive", "Te", "Trailer", "Transfer-Encoding", "Upgrade",
  "Date", "Content-Length", "Idempotency-Key",
  "X-Middleware-Set-Cookie", // NextResponse copies its cookies into this header
]; // prettier-ignore

/**
 * Runs a handler once per event and stores its result. A Warifu client is a backend. While
 * Warifu is unavailable, the consumer's failure policy decides whether a request gets 503 or
 * runs unprotected.
 */
export interface Backend extends Doer {
  /** Returns the consumer's retention, for the Idempotency-Expires header. */
  policy?(consumer: string, options?: { readonly timeoutMs?: number }): Promise<Pick<Policy, "retentionMs">>;
  /** Reads an event's state, for the `previous` option. Without it, the middleware claims the event and releases it. */
  lookup?(consumer: string, eventId: string, options?: { readonly signal?: AbortSignal }): Promise<Pick<EventRecord, "state">>;
}

/** The result of the `cors` option. */
export type CorsHeaders = Headers | Readonly<Record<string, string>> | undefined;

/**
 * The middleware's options. `R` is the framework's request type.
 *
 * The documentation of the Go package `sdk/go/idemhttp` covers what both SDKs share: outages during a request,
 * compression, finding a request, and observe mode. Log lines here name the event ID `eventId`. If a handler throws
 * after a complete response, that response is stored and sent.
 *
 * The middleware refuses gRPC, gRPC-Web and Connect streams with status 415. It treats a unary Connect call as any
 * other request.
 */
export interface IdempotencyOptions<R> {
  /** Stores keys and responses. */
  readonly backend: Backend;
  /** The service's consumer name in Warifu. It selects the policy. */
  readonly consumer: string;
  /**
   * Returns a stable ID of the caller's account. If it changes between retries, as a token can, the request runs
   * again. It must not read the body. If it throws or returns an empty string, the response is 403 and the error is
   * logged. See also `cookiePrincipal`, `jwtPrincipal`, `InvalidTokenError` and `PrincipalUnavailableError`.
   */
  readonly principal: (request: R) => string | Promise<string>;
  /** Extracts the idempotency key. Default: `headerKey("Idempotency-Key")`. */
  readonly key?: KeySource<R>;
  /**
   * Passes requests without a key to the handler, without deduplication. An invalid key is
   * still rejected. If `key` does not need the body, the middleware does not read the body of
   * such a request, and `requestBytesMax` does not apply to it.
   */
  readonly optional?: boolean;
  /** The upper-case methods that need a key. Others pass through. Default: POST and PATCH, or only POST with `stripe`. */
  readonly methods?: readonly string[];
  /**
   * Returns the path that a key is scoped to. The default is the path in the request line,
   * before a router strips any prefix. Do not return a pattern such as "/orders/:id", because
   * one key on two orders would count as one request.
   */
  readonly path?: (request: R) => string;
  /** Separates keys by host or by headers. */
  readonly scope?: Scope;
  /**
   * Declares that every host name of the service is the same API. By default, a request whose key was completed on
   * another host gets 422 host-mismatch and does not run. If the hosts are separate sites, set `scope.host` instead, so
   * that it runs.
   *
   * The host is the first one in X-Forwarded-Host, Forwarded or Host, in that order. All IP addresses and localhost
   * count as one host, so replicas can be called by address.
   */
  readonly replayAcrossHosts?: boolean;
  /**
   * Makes "/x" and "/x/" share keys. Choose the spelling that the app serves, so that stored keys keep their event IDs.
   * A 301, 307 or 308 to the other spelling then releases the key. Default: keep, which treats them as different paths.
   *
   * The redirect releases the key even if its status is listed as final. A 302 or 303 stays final, because it may
   * follow an effect. The handler sees the original path.
   */
  readonly trailingSlash?: TrailingSlash;
  /**
   * The settings before a change of `principal`, `scope` or `trailingSlash`, so that older keys still replay. Keep it
   * for one retention period. It adds a lookup to each request whose event ID has changed, so the API key needs the read
   * scope. If the lookup fails, the handler does not run, even if the consumer fails open.
   *
   * `{}` means the same principal and the default scope. Remove it after one retention period, once no earlier request
   * is in doubt.
   *
   * - An earlier record is found only if the earlier principal function still returns the same value.
   * - An earlier record keeps its scope. If that had no organization, a user's organizations still share that one key.
   * - Replicas with the earlier settings cannot see new records. Switch traffic at once, or a retry that reaches one
   *   runs again.
   */
  readonly previous?: {
    /** Default: the current `principal`. */
    readonly principal?: (request: R) => string | Promise<string>;
    /** Default: none. */
    readonly scope?: Scope;
    /** Default: keep. */
    readonly trailingSlash?: TrailingSlash;
  };
  /**
   * Returns the route that operators see on the claim, such as "/orders/:id". It is stored in plain text. Default: the
   * router's pattern if it is known, or else the path with "*" for each segment that is not a plain word. Choose the
   * text yourself if a lower-case word in the path is secret. A query is never stored.
   */
  readonly route?: (request: R) => string | undefined;
  /**
   * Keeps the idempotency key off the claim. By default it is stored in plain text, so that operators can search for
   * it. Set this option if keys contain secrets or personal data. A key from a header that usually carries
   * credentials (see `allowHeaders`) is always omitted.
   */
  readonly omitKey?: boolean;
  /**
   * Returns the app's CORS headers for a replay or problem response, or undefined if the request's origin is not
   * allowed. You do not need it if your CORS middleware runs before this one. By default, those responses get the
   * permission that the handler last gave the same origin.
   *
   * Each process remembers 1,024 such permissions, by origin, method, host and path, from preflights and responses. A
   * page cannot read an error from a process that has seen neither, so do not rely on the default with several
   * replicas. The middleware exposes its own response headers, and a replay keeps those that the handler exposed.
   * Stored CORS headers are replayed only to the origin that they allowed.
   */
  readonly cors?: (request: R) => CorsHeaders | Promise<CorsHeaders>;
  /**
   * Paths or URLs, such as "/login". A redirect to one releases the key, so the app must send it before any effect. A
   * match releases the key even if its status is in `finalStatuses`. With a URL, the host must match too. The
   * redirect's query and trailing slash are ignored.
   *
   * Do not list a target that a route redirects to after its effect, such as after a sign-up. Redirects that are
   * already stored replay until they expire.
   */
  readonly retryRedirects?: readonly string[];
  /**
   * Defines what must be identical in every retry. The default is like `rawContent()`, but it ignores a multipart boundary
   * and the order of form fields. In Express and Fastify it is `protobufContent()`, from `@warifu/client/protobuf`.
   * `Config.Fingerprint` in the Go package `sdk/go/idemhttp` has the details.
   */
  readonly fingerprint?: Fingerprint<R>;
  /**
   * Returns when the request was first sent, for example from a UUIDv7 key. It must return the
   * same time for every retry. A request that is too old to deduplicate gets 410. By default
   * the age is not checked.
   */
  readonly time?: (request: R, key: string) => Date | undefined;
  /**
   * How long a request waits for a running request with the same key before it gets 409. The
   * maximum is 30 s. By default it does not wait.
   */
  readonly waitMs?: number;
  /** The lease duration. The handler may run longer, because the lease is extended automatically. Default: the consumer's. */
  readonly leaseMs?: number;
  /** Lookups by the name of a held `step`. They resolve a request in doubt when its client retries. */
  readonly stepRecovery?: ClaimOptions["stepRecovery"];
  /** Limits the request body, which is read into memory. A larger body gets 413. Default: 1 MiB. */
  readonly requestBytesMax?: number;
  /**
   * Limits the response body that is buffered and stored. A larger response is streamed, and
   * stored without its body. The consumer's result limit also applies. Default: 256 KiB.
   * Maximum: 512 KiB.
   *
   * The middleware also streams server-sent events, NDJSON, and any body without a declared length that is still open
   * 250 ms after its first bytes.
   */
  readonly responseBytesMax?: number;
  /**
   * The total time that a handler waits for the client to read a streamed response. A single wait is limited to a tenth
   * of the total, or to 15 s if that is longer. A slower client is disconnected, and the handler finishes without it.
   * If the handler keeps streaming for twice the total after any disconnect, the stream is stopped and the response is
   * stored without its body. Default: 150 s.
   *
   * The limit of a single wait applies to each 256 KiB. Retries get 409 until the stream ends, so raise the timeout if
   * a handler works for longer while it streams. When the middleware stops a stream, a Node.js response emits "close",
   * and the body of a fetch response is cancelled. The status that was sent decides the outcome, and a replay has the
   * header Idempotent-Body-Omitted: TOO_LARGE. A transactional backend rolls back instead.
   */
  readonly slowClientTimeoutMs?: number;
  /**
   * What happens to the key when the handler responds with 5xx. Default: LEAVE (let the lease expire), or REPLAY if
   * `stripe` is set.
   */
  readonly serverErrors?: ServerErrors;
  /** Statuses (300-599) that are stored and replayed. They override the default and `serverErrors`. */
  readonly finalStatuses?: readonly number[];
  /**
   * Statuses (300-599) that release the key, in addition to 307, 308, 401, 403, 408, 409, 425 and 429. After an effect,
   * redirect with 303, or list the status as final.
   */
  readonly retryStatuses?: readonly number[];
  /**
   * The response headers to store and replay, besides the CORS headers. The default is "*": all except those that
   * usually carry credentials. Their names end in "key", or contain a word such as "auth", "token", "secret",
   * "password" or "session". To store one, add its name, as in `["*", "X-Next-Page-Token"]`.
   */
  readonly allowHeaders?: readonly string[];
  /** Response headers not to store. Set-Cookie, Authorization, authentication challenges and hop-by-hop headers never are. */
  readonly denyHeaders?: readonly string[];
  /** The header that is set to "true" on replayed responses only. Default: Idempotent-Replayed. */
  readonly replayedHeader?: string;
  /** The URI prefix of the "type" member in error responses (RFC 9457). Default: the URL of Warifu's PROBLEMS.md. */
  readonly problemBase?: string;
  /**
   * Responds as Stripe's API does. A key is scoped to the account only, and reusing it for
   * another endpoint or content gets 400. By default only POST needs a key, and 5xx responses
   * are replayed. Problem responses also have an "error" member and a Stripe-Should-Retry header.
   */
  readonly stripe?: boolean;
  /**
   * Receives errors that are not sent to clients. The middleware does not log keys, principals
   * or bodies. By default, setup errors go to the console and other messages are discarded.
   */
  readonly logger?: Logger;
}
