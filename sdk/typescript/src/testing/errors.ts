/** The in-memory server's errors, and their Connect codes. */

import type { MessageInitShape } from "@bufbuild/protobuf";
import { durationFromMs } from "@bufbuild/protobuf/wkt";
import { Code, ConnectError } from "@connectrpc/connect";
import { type ItemErrorSchema, ErrorInfoSchema, Reason } from "../gen/warifu/v1/error_pb.js";

/** The failure of one call or batch item. It is sent to the client as a ConnectError or an ItemError. */
export class ServerError extends Error {
  constructor(
    readonly reason: Reason,
    message: string,
    readonly field = "",
    readonly limit = "",
  ) {
    super(message);
  }

  /** Returns the error with a prefix, such as "items[3]", on its field. */
  within(outer: string): ServerError {
    if (this.field === "") return this;
    const field = `${outer}.${this.field}`;
    return new ServerError(this.reason, `${field}: must be ${this.limit}`, field, this.limit);
  }

  toConnectError(requestId: string): ConnectError {
    const [code] = infoOf(this.reason);
    return new ConnectError(this.message, code, undefined, [{ desc: ErrorInfoSchema, value: this.info(requestId) }]);
  }

  toItemError(requestId: string): MessageInitShape<typeof ItemErrorSchema> {
    const [, codeName] = infoOf(this.reason);
    return { code: codeName, message: this.message, info: this.info(requestId) };
  }

  private info(requestId: string): MessageInitShape<typeof ErrorInfoSchema> {
    const [, , notApplied, retryAfterMs] = infoOf(this.reason);
    const { reason, field, limit } = this;
    const retry = retryAfterMs > 0 ? { retryAfter: durationFromMs(retryAfterMs) } : {};
    return { reason, field, limit, requestId, notApplied, ...retry };
  }
}

export function invalid(field: string, limit: string): ServerError {
  return new ServerError(Reason.INVALID_FIELD, `${field}: must be ${limit}`, field, limit);
}

export function toServerError(error: unknown): ServerError {
  if (error instanceof ServerError) return error;
  return new ServerError(Reason.INTERNAL, `internal error in the in-memory server: ${String(error)}`);
}

export const unauthenticated = new ServerError(
  Reason.UNAUTHENTICATED,
  "no valid API key; send one as 'Authorization: Bearer wf_...'",
);
export const attemptEnded = new ServerError(
  Reason.ATTEMPT_ENDED,
  "this attempt was released or forgotten; claim with a new attempt ID",
);
export const storeUnavailable = new ServerError(
  Reason.STORE_UNAVAILABLE,
  "the store is unavailable; nothing was applied; retry after retry_after",
);
export const keySeen = new ServerError(
  Reason.OVERLOADED,
  "the store failed after it found a record of this event; resend the request after retry_after",
);
export const canceled = new ServerError(Reason.CANCELED, "the client canceled the request; nothing was applied");

type ReasonInfo = readonly [code: Code, codeName: string, notApplied: boolean, retryAfterMs: number];

function infoOf(reason: Reason): ReasonInfo {
  return reasons[reason] ?? [Code.Internal, "internal", false, 0];
}

const reasons: Partial<Record<Reason, ReasonInfo>> = {
  [Reason.INVALID_FIELD]: [Code.InvalidArgument, "invalid_argument", true, 0],
  [Reason.UNAUTHENTICATED]: [Code.Unauthenticated, "unauthenticated", true, 0],
  [Reason.ATTEMPT_ENDED]: [Code.FailedPrecondition, "failed_precondition", true, 0],
  [Reason.STORE_UNAVAILABLE]: [Code.Unavailable, "unavailable", true, 500],
  [Reason.OVERLOADED]: [Code.ResourceExhausted, "resource_exhausted", true, 200],
  [Reason.CANCELED]: [Code.Canceled, "canceled", true, 0],
};
