/** Classifies failed calls. Internally a failure is a mutable return value. Public methods throw it as `WarifuError`. */

import { type ErrorKind, type OnUnavailable, type Op, WarifuError } from "../api/error.js";
import type { State } from "../api/event.js";
import { Reader } from "../encoding/protobuf.js";
import { msOf } from "../encoding/time.js";
import { Reason } from "../gen/warifu/v1/error_pb.js";
import { type ErrorInfo, type ItemError, readErrorInfo, reasonNames } from "../gen/warifu/v1/error_wire.js";
import { type CodeName, isCode, parseError } from "./rpc-error.js";

export type Try<T> = T | Failure;

/** One call's failure. `WarifuError` documents the fields that the two share. */
export class Failure {
  code = "";
  reason = "";
  field = "";
  limit = "";
  requestId = "";
  retryAfterMs = 0;
  state: State = "UNKNOWN";
  onUnavailable: OnUnavailable | undefined;
  notApplied = false;
  applied = false;
  cause: unknown;
  /** Whether the call may be resent unchanged. */
  retryable = false;
  /** The random fraction of the retry backoff to wait, in [0,1). The calls of a batch share it, so they retry together. */
  jitter = 0;

  constructor(
    public op: Op,
    public kind: ErrorKind,
    public detail = "",
  ) {}

  copy(): Failure {
    return Object.assign(new Failure(this.op, this.kind), this);
  }

  error(): WarifuError {
    return new WarifuError(this);
  }

  /** Whether the call got no definite answer, so that a later try may succeed. */
  get indeterminate(): boolean {
    return indeterminateKinds.has(this.kind);
  }

  /**
   * Whether the server is unreachable or reports that its store is unavailable. Only these failures make the client
   * fail open or open its circuit breaker.
   */
  get isOutage(): boolean {
    return this.kind === "UNAVAILABLE" && outageReasons.has(this.reason);
  }
}

const indeterminateKinds: ReadonlySet<ErrorKind> = new Set(["UNAVAILABLE", "OVERLOADED", "QUOTA_EXCEEDED", "INTERNAL", "REPLY"]);

/** The error reasons that mean an outage; "" is an error without a reason. Reasons that a newer server adds do not count. */
const outageReasons: ReadonlySet<string> = new Set(["", "STORE_UNAVAILABLE", "OUTCOME_UNKNOWN"]);

/** Returns the failure of a call that certainly changed nothing. */
export function notAppliedError(op: Op, kind: ErrorKind, detail?: string): Failure {
  const failure = new Failure(op, kind, detail);
  failure.notApplied = true;
  return failure;
}

/** Returns the failure of a request that did not pass client-side validation. */
export function invalid(op: Op, field: string, limit: string): Failure {
  const failure = notAppliedError(op, "INVALID");
  failure.field = field;
  failure.limit = limit;
  return failure;
}

export function invalidResponse(op: Op, detail: string): Failure {
  return new Failure(op, "REPLY", detail);
}

/** Converts the error of a whole request. */
export function fromRPCError(op: Op, error: unknown): Failure {
  const parsed = parseError(error);
  const failure = new Failure(op, "REPLY", parsed.message);
  failure.code = parsed.code;
  failure.cause = parsed.cause;
  let info: ErrorInfo | undefined;
  for (const { type, value } of parsed.details) {
    if (type === "warifu.v1.ErrorInfo") info = tryDecode(() => readErrorInfo(new Reader(value), value.length));
    if (type === "google.rpc.RetryInfo") failure.retryAfterMs = tryDecode(() => retryDelayMs(value)) ?? 0;
  }
  classify(failure, info, parsed.code);
  if (failure.kind === "REPLY" && parsed.network) {
    failure.kind = "UNAVAILABLE";
    failure.code = "unavailable";
    failure.retryable = true;
  }
  if (parsed.unsent) failure.notApplied = true;
  return failure;
}

type ItemResult<T> = { readonly case: Op; readonly value: T } | { readonly case?: "error" | undefined; readonly value?: unknown };

/** Returns each item's response or failure. The API names a response after its operation. */
export function itemsOf<T>(op: Op, results: readonly { readonly result: ItemResult<T> }[]): Try<T>[] {
  return results.map(({ result }) => (result.case === op ? result.value : fromItemError(op, result)));
}

/** Converts a batch item that has an error or no result. */
export function fromItemError(op: Op, result: { readonly case?: string | undefined; readonly value?: unknown }): Failure {
  if (result.case !== "error") return invalidResponse(op, "an item has no result");
  const item = result.value as ItemError; // the case determines the type
  const failure = new Failure(op, "REPLY", item.message);
  failure.code = item.code;
  classify(failure, item.info, isCode(item.code) ? item.code : "");
  return failure;
}

function classify(failure: Failure, info: ErrorInfo | undefined, code: CodeName | ""): void {
  if (info !== undefined) {
    if (info.reason !== Reason.UNSPECIFIED) failure.reason = reasonNames[info.reason] ?? String(info.reason);
    failure.field = info.field;
    failure.limit = info.limit;
    failure.requestId = info.requestId;
    failure.notApplied = info.notApplied;
    if (info.retryAfter !== undefined) failure.retryAfterMs = Math.ceil(msOf(info.retryAfter));
  }
  [failure.retryable, failure.kind] = byReason.get(failure.reason) ?? byCode.get(code) ?? [false, "REPLY"];
  // If a completion is lost, the handler may run again. So also retry it after internal errors and invalid responses.
  if (failure.op === "complete" && (failure.kind === "INTERNAL" || failure.kind === "REPLY")) failure.retryable = true;
}

type Classification = readonly [retryable: boolean, kind: ErrorKind];

/**
 * Lists the server's error reasons for each error kind. A "!" suffix marks a reason as retryable. UNAVAILABLE reasons
 * without it last too long for a retry to help. NOT_FOUND, ALREADY_EXISTS and CONFLICT come only from the admin API.
 */
const byReason = parseTable({
  INVALID: "INVALID_FIELD INVALID_PAGE_TOKEN NOT_FOUND ALREADY_EXISTS CONFLICT",
  QUOTA_EXCEEDED: "QUOTA_EXCEEDED",
  UNAUTHENTICATED: "UNAUTHENTICATED",
  PERMISSION_DENIED: "PERMISSION_DENIED TENANT_SUSPENDED PRECONDITION",
  UNKNOWN_CONSUMER: "UNKNOWN_CONSUMER",
  ATTEMPT_ENDED: "ATTEMPT_ENDED",
  UNAVAILABLE: "STORE_UNAVAILABLE! OUTCOME_UNKNOWN! SHUTTING_DOWN! DEADLINE_EXCEEDED! CANCELED! CLOCK_SUSPECT RESTORED STORE_FULL",
  OVERLOADED: "OVERLOADED!",
  INTERNAL: "INTERNAL",
});

/** Lists the RPC status codes for each error kind. It classifies errors without a reason, from a proxy or the network. */
const byCode = parseTable({
  UNAVAILABLE: "unavailable! deadline_exceeded! canceled! aborted!",
  OVERLOADED: "resource_exhausted!",
  UNAUTHENTICATED: "unauthenticated",
  PERMISSION_DENIED: "permission_denied",
  INVALID: "invalid_argument failed_precondition out_of_range",
  INTERNAL: "internal data_loss",
});

function parseTable(table: Readonly<Partial<Record<ErrorKind, string>>>): ReadonlyMap<string, Classification> {
  return new Map(
    (Object.entries(table) as [ErrorKind, string][]).flatMap(([kind, text]) => // the table's keys are kinds
      text.split(" ").map((name) => [name.replace("!", ""), [name.endsWith("!"), kind]] as const),
    ),
  );
}

export const codeTimeout = "deadline_exceeded";

function tryDecode<T>(decode: () => T): T | undefined {
  try {
    return decode();
  } catch {
    return undefined;
  }
}

/** Decodes a google.rpc.RetryInfo, whose only field is `Duration retry_delay = 1`. */
function retryDelayMs(value: Uint8Array): number {
  if (value[0] !== 0x0a || value[1] !== value.length - 2) return 0;
  return Math.ceil(msOf(new Reader(value.subarray(2)).span(value.length - 2)));
}
