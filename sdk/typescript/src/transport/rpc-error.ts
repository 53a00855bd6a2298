/** The error of a request, whatever transport it comes from. */

import { messageOf } from "../encoding/text.js";

/** The protocol's codes as words, in the order of Connect's numbers. */
const codeNames = [
  "",
  "canceled",
  "unknown",
  "invalid_argument",
  "deadline_exceeded",
  "not_found",
  "already_exists",
  "permission_denied",
  "resource_exhausted",
  "failed_precondition",
  "aborted",
  "out_of_range",
  "unimplemented",
  "internal",
  "unavailable",
  "data_loss",
  "unauthenticated",
] as const;

/** The protocol's codes. */
export type CodeName = Exclude<(typeof codeNames)[number], "">;

/** The text is a code. */
export function isCode(text: unknown): text is CodeName {
  return text !== "" && codeNames.some((name) => name === text);
}

/** What came with an error beside its text. */
export interface Detail {
  readonly type: string;
  readonly value: Uint8Array;
}

/** What a request came to that was not answered as it should be. */
export class RPCError extends Error {
  constructor(
    message: string,
    readonly code: CodeName,
    readonly details: readonly Detail[] = [],
  ) {
    super(message);
  }
}

/** The network failed: nothing was received, or not all of it. */
export class NetworkError extends Error {
  constructor(cause: unknown) {
    super(messageOf(cause), { cause });
  }
}

/** An error as it is read. */
export interface ParsedError {
  /** Empty where the error says none: it is not the transport's. */
  readonly code: CodeName | "";
  readonly message: string;
  readonly details: readonly Detail[];
  readonly cause: unknown;
  /** The network failed. */
  readonly network: boolean;
  /** Nothing was sent. */
  readonly unsent: boolean;
}

/** Reads an error of our own transport, one of Connect's, or any other. */
export function parseError(error: unknown): ParsedError {
  const chain = causes(error);
  const network = chain.some((e) => e instanceof NetworkError || "syscall" in e);
  const flags = { network, unsent: chain.some(isUnsent) };
  if (error instanceof RPCError) {
    return { ...flags, code: error.code, message: error.message, details: error.details, cause: error.cause };
  }
  if (isConnectError(error)) {
    const details = error.details.filter(isDetail);
    return { ...flags, code: codeNames[error.code] ?? "unknown", message: error.rawMessage, details, cause: error.cause };
  }
  // "fetch failed" says nothing; the innermost cause does.
  const message = (network ? chain.at(-1)?.message : undefined) ?? messageOf(error);
  return { ...flags, code: "", message, details: [], cause: error };
}

/** A ConnectError, told by its shape as Connect does: a program may have more than one copy of it. */
interface ConnectErrorLike extends Error {
  readonly code: number;
  readonly rawMessage: string;
  readonly details: readonly unknown[];
}

function isConnectError(error: unknown): error is ConnectErrorLike {
  return error instanceof Error && error.name === "ConnectError" && "rawMessage" in error && "details" in error;
}

function isDetail(detail: unknown): detail is Detail {
  return typeof detail === "object" && detail !== null && "type" in detail && "value" in detail;
}

// Node's and Deno's way of saying so, and Bun's. Browsers do not tell.
function isUnsent(e: Error): boolean {
  if ("code" in e && (e.code === "ECONNREFUSED" || e.code === "ConnectionRefused")) return true;
  return "syscall" in e && (e.syscall === "connect" || e.syscall === "getaddrinfo");
}

/** An error and what caused it; as deep as anybody nests them. */
function causes(error: unknown): Error[] {
  const found: Error[] = [];
  for (let e = error; e instanceof Error && found.length < 8; ) {
    found.push(e);
    e = e instanceof AggregateError ? preferSent(e.errors) : e.cause;
  }
  return found;
}

/** Of a name with many addresses, all of which failed: one that may have been sent, if any was. */
function preferSent(errors: readonly unknown[]): unknown {
  return errors.find((e) => !(e instanceof Error && isUnsent(e))) ?? errors[0];
}
