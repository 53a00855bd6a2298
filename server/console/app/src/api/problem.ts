import { Code, ConnectError } from "@connectrpc/connect";
import { ErrorInfoSchema, Reason } from "../gen/warifu/v1/error_pb";

/** What went wrong, in the words that an operator can act on or pass on. */
interface ErrorDetails {
  readonly title: string;
  readonly message: string;
  /** Connect's code: "failed_precondition". */
  readonly code: string;
  /** The reason's word: "INVALID_FIELD"; "" where the server gave none. */
  readonly reason: string;
  readonly field: string;
  readonly limit: string;
  /** What the server's log knows the call by; "" where there was no answer. */
  readonly requestId: string;
  /** Asking again may help, after so long. */
  readonly retryMs: number | undefined;
  /** The call certainly changed nothing. */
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

function codeName(code: Code): string {
  return Code[code].replace(/[a-z](?=[A-Z])/g, "$&_").toLowerCase();
}

export function describeError(err: unknown): ErrorDetails {
  const e = ConnectError.from(err);
  const info = e.findDetails(ErrorInfoSchema)[0];
  const retry = info?.retryAfter;
  return {
    title: titles[e.code] ?? "The request failed",
    message: e.rawMessage,
    code: codeName(e.code),
    reason: info === undefined ? "" : Reason[info.reason],
    field: info?.field ?? "",
    limit: info?.limit ?? "",
    requestId: (info?.requestId ?? "") || (e.metadata.get("x-request-id") ?? ""),
    retryMs: retry === undefined ? undefined : Number(retry.seconds) * 1000 + retry.nanos / 1e6,
    notApplied: info?.notApplied ?? false,
  };
}

/** Whether to ask again by itself: where nobody answered, or the server says so. */
export function shouldRetry(failures: number, err: unknown): boolean {
  const { code } = ConnectError.from(err);
  return failures < 2 && (code === Code.Unavailable || code === Code.DeadlineExceeded);
}
