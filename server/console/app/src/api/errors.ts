import { Code, ConnectError } from "@connectrpc/connect";
import { ErrorInfoSchema, Reason } from "../gen/warifu/v1/error_pb";

/** The details of a failed API call, ready for display. */
interface ErrorDetails {
  readonly title: string;
  readonly message: string;
  /** The Connect code, such as "failed_precondition". */
  readonly code: string;
  /** The name of the Reason enum value, such as "INVALID_FIELD". Empty if the server sent none. */
  readonly reason: string;
  readonly field: string;
  readonly limit: string;
  /** Identifies the call in the server log. Empty if there was no response. */
  readonly requestId: string;
  /** The retry delay that the server suggested, if any. */
  readonly retryMs: number | undefined;
  /** True if the server confirmed that the call changed nothing. */
  readonly notApplied: boolean;
}

const titles: Readonly<Partial<Record<Code, string>>> = {
  [Code.Unauthenticated]: "You are not signed in",
  [Code.PermissionDenied]: "Permission denied",
  [Code.NotFound]: "Not found",
  [Code.InvalidArgument]: "Invalid request",
  [Code.FailedPrecondition]: "Not possible in the current state",
  [Code.Aborted]: "Changed since you loaded it",
  [Code.ResourceExhausted]: "Limit reached",
  [Code.Unavailable]: "The server is unavailable",
  [Code.DeadlineExceeded]: "The request timed out",
};

/** Explains every call or field that the server does not know. */
export const oldServerMessage = "This page needs a newer server. Try again when all servers have been upgraded.";

function codeName(code: Code): string {
  return Code[code].replace(/[a-z](?=[A-Z])/g, "$&_").toLowerCase();
}

export function describeError(err: unknown): ErrorDetails {
  const e = ConnectError.from(err);
  const info = e.findDetails(ErrorInfoSchema)[0];
  const retry = info?.retryAfter;
  return {
    title: titles[e.code] ?? "The request failed",
    message: e.code === Code.Unimplemented ? oldServerMessage : e.rawMessage,
    code: codeName(e.code),
    reason: info === undefined ? "" : Reason[info.reason],
    field: info?.field ?? "",
    limit: info?.limit ?? "",
    requestId: (info?.requestId ?? "") || (e.metadata.get("x-request-id") ?? ""),
    retryMs: retry === undefined ? undefined : Number(retry.seconds) * 1000 + retry.nanos / 1e6,
    notApplied: info?.notApplied ?? false,
  };
}

/** Allows two automatic retries if the server was unavailable or the call timed out. */
export function shouldRetry(failures: number, err: unknown): boolean {
  const { code } = ConnectError.from(err);
  return failures < 2 && (code === Code.Unavailable || code === Code.DeadlineExceeded);
}
