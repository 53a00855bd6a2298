// Made by api/tools/protoc-gen-warifu-wire.mjs of warifu/v1/error.proto. Do not edit.

import type { Span } from "../../../encoding/time.js";
import type { Reader } from "../../../encoding/protobuf.js";
import type { Reason } from "./error_pb.js";

export interface ErrorInfo {
  reason: Reason;
  field: string;
  limit: string;
  requestId: string;
  retryAfter?: Span | undefined;
  notApplied: boolean;
}

export function readErrorInfo(r: Reader, end: number, from?: ErrorInfo): ErrorInfo {
  const m: ErrorInfo = from ?? { reason: 0, field: "", limit: "", requestId: "", notApplied: false };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 8: m.reason = r.int(); break;
      case 18: m.field = r.text(end); break;
      case 26: m.limit = r.text(end); break;
      case 34: m.requestId = r.text(end); break;
      case 42: m.retryAfter = r.span(r.until(end), m.retryAfter); break;
      case 48: m.notApplied = r.flag(); break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export interface ItemError {
  code: string;
  message: string;
  info?: ErrorInfo | undefined;
}

export function readItemError(r: Reader, end: number, from?: ItemError): ItemError {
  const m: ItemError = from ?? { code: "", message: "" };
  while (r.more(end)) {
    const tag = r.uint();
    switch (tag) {
      case 10: m.code = r.text(end); break;
      case 18: m.message = r.text(end); break;
      case 26: m.info = readErrorInfo(r, r.until(end), m.info); break;
      default: r.skip(tag, end);
    }
  }
  return m;
}

export const reasonNames: readonly ("INVALID_FIELD" | "UNAUTHENTICATED" | "PERMISSION_DENIED" | "UNKNOWN_CONSUMER" | "ATTEMPT_ENDED" | "STORE_UNAVAILABLE" | "OUTCOME_UNKNOWN" | "CLOCK_SUSPECT" | "RESTORED" | "STORE_FULL" | "OVERLOADED" | "SHUTTING_DOWN" | "DEADLINE_EXCEEDED" | "INVALID_PAGE_TOKEN" | "INTERNAL" | "CANCELED" | "TENANT_SUSPENDED" | "QUOTA_EXCEEDED" | "NOT_FOUND" | "ALREADY_EXISTS" | "CONFLICT" | "PRECONDITION" | undefined)[] = [undefined, "INVALID_FIELD", "UNAUTHENTICATED", "PERMISSION_DENIED", "UNKNOWN_CONSUMER", "ATTEMPT_ENDED", "STORE_UNAVAILABLE", "OUTCOME_UNKNOWN", "CLOCK_SUSPECT", "RESTORED", "STORE_FULL", "OVERLOADED", "SHUTTING_DOWN", "DEADLINE_EXCEEDED", "INVALID_PAGE_TOKEN", "INTERNAL", "CANCELED", "TENANT_SUSPENDED", "QUOTA_EXCEEDED", "NOT_FOUND", "ALREADY_EXISTS", "CONFLICT", "PRECONDITION"];
