/** Shortens the results of a batch call, so that one assertion covers them all. */

import { BatchError, type BatchResult, RetryableError, WarifuError } from "../src/index.js";

/** The decision, "REJECTED" for a rejection that this call stored, or the code of the error. */
export function summaryOf(result: BatchResult): string {
  if (result.decision === "FAILED") return codeOf(result.error);
  return result.decision === "GRANTED" && result.stored.outcome === "REJECTED" ? "REJECTED" : result.decision;
}

function codeOf(error: unknown): string {
  if (error instanceof RetryableError) return codeOf(error.cause);
  if (error instanceof BatchError) return error.code;
  if (error instanceof WarifuError) return error.kind;
  return error instanceof Error && "code" in error ? String(error.code) : "ERROR";
}

/** A handler's own error, whose summary is "BAD". */
export function badError(): Error {
  return Object.assign(new Error("the event is bad"), { code: "BAD" });
}

/** Parses events such as "a b:k a=2". Each has an ID, and may have an order key after ":" and a content after "=". */
export function eventsOf(consumer: string, text: string) {
  return text.split(" ").map((word) => {
    const [, id = "", orderKey, content = "1"] = /^([^:=]*)(?::([^=]+))?(?:=(.+))?$/.exec(word) ?? [];
    return { consumer, id, orderKey, digests: [{ scheme: "plain", value: new TextEncoder().encode(content) }] };
  });
}

export function idsOf(items: readonly { readonly event: { readonly id: string } }[]): string {
  return items.map(({ event }) => event.id).join("");
}
