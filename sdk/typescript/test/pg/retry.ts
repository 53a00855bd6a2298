/** Tests which errors make the PostgreSQL inbox retry a transaction, and what a consumer does with the message afterwards. */

import { expect, test } from "vitest";
import { disposition, dispositionOf } from "../../src/api/disposition.js";
import { WarifuError } from "../../src/api/error.js";
import type { InboxResult } from "../../src/pg.js";
import { isRetryable } from "../../src/pg.js";
import { invalid } from "../../src/pg/validate.js";
import { scopeError } from "../../src/do/handler-error.js";

const errorWithCode = (code: string): Error => Object.assign(new Error("coded"), { code });
const wrapped = (cause: unknown): Error => new Error("outer", { cause });
const aborted = new DOMException("left", "AbortError");

test.each<[unknown, boolean]>([
  [undefined, false],
  [null, false],
  ["40001", false],
  [new Error("other"), false],
  [invalid("consumer", "none"), false],
  // SQLSTATEs of conflicts, lock timeouts, shutdowns and connection failures.
  ...[
    "40001", "40003", "40P01", "55P03", "57P01", "57P02", "57P03", "53300", "08000", "08006", "CR000",
  ].map((s): [unknown, boolean] => [errorWithCode(s), true]),
  // SQLSTATEs that a retry would not fix, such as a unique violation, and codes that are not SQLSTATEs.
  ...[
    "23505", "25P02", "57014", "22P02", "40002", "", "0800", "EACCES",
  ].map((s): [unknown, boolean] => [errorWithCode(s), false]),
  ...[
    "ECONNRESET", "ECONNREFUSED", "EPIPE", "ETIMEDOUT", "ENOTFOUND", "EAI_AGAIN",
  ].map((s): [unknown, boolean] => [errorWithCode(s), true]),
  [new Error("Connection terminated unexpectedly"), true],
  [new Error("Connection terminated"), true],
  [new Error("Client has encountered a connection error and is not queryable"), true],
  [new Error("Client was closed and is not queryable"), true],
  [new Error("Query read timeout"), false],
  [new Error("Connection terminated due to connection timeout"), false],
  [wrapped(errorWithCode("40001")), true],
  [wrapped(wrapped(errorWithCode("ECONNRESET"))), true],
  [new AggregateError([new Error("first"), errorWithCode("ECONNREFUSED")]), true],
  // A SQLSTATE from the database takes precedence over a network error.
  [new AggregateError([errorWithCode("23505"), errorWithCode("ECONNRESET")]), false],
  [aborted, false],
  [new AggregateError([aborted, errorWithCode("ECONNRESET")]), false],
  [new WarifuError({ op: "do", kind: "UNAVAILABLE", cause: errorWithCode("40001") }), true],
])("isRetryable(%s) is %s", (error, want) => {
  expect(isRetryable(error)).toBe(want);
});

test("isRetryable terminates on a cyclic chain of causes", () => {
  const cyclic = new Error("circle");
  cyclic.cause = cyclic;
  expect(isRetryable(cyclic)).toBe(false);
});

const common = { accepted: false, local: false, expiresAt: undefined } as const;
const stored = { outcome: "REJECTED", body: new Uint8Array(), contentType: "", metadata: {}, omitted: "NONE", completedAt: undefined } as const;

// A disposition is the action on the broker's message. PARK moves it to a second queue, from which it is retried later.
test.each<[InboxResult, string]>([
  [{ decision: "GRANTED", accepted: true, stored, expiresAt: undefined }, "ACK"],
  [{ ...common, decision: "DUPLICATE", accepted: true, stored, ownAttempt: false }, "ACK"],
  [{ ...common, decision: "MISMATCH" }, "DEAD_LETTER"],
  [{ ...common, decision: "TOO_OLD" }, "DEAD_LETTER"],
  [{ ...common, decision: "IN_DOUBT", retryAfterMs: 0 }, "PARK"],
])("disposition of %j", (result, kind) => {
  expect(disposition(result).kind).toBe(kind);
});

test("an INVALID error dead-letters the message only if it is about this event", () => {
  const nestedCallError = invalid("event_id", "short");
  // This marks the error as thrown by a handler, so it concerns some other call.
  scopeError(nestedCallError, false);
  const kinds = [
    invalid("event_id", "short"), new TypeError("a pool"), errorWithCode("23505"), nestedCallError,
  ].map((e) => dispositionOf(e).kind);
  expect(kinds).toEqual(["DEAD_LETTER", "NACK", "NACK", "NACK"]);
});
