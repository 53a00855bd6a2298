import { expect, test } from "vitest";
import { disposition, dispositionOf } from "../../src/api/disposition.js";
import { WarifuError } from "../../src/api/error.js";
import type { InboxResult } from "../../src/pg.js";
import { isRetryable } from "../../src/pg.js";
import { invalid } from "../../src/pg/validate.js";
import { scopeError } from "../../src/do/handler-error.js";

const coded = (code: string): Error => Object.assign(new Error("coded"), { code });
const caused = (cause: unknown): Error => new Error("outer", { cause });
const aborted = new DOMException("left", "AbortError");

test.each<[unknown, boolean]>([
  [undefined, false],
  [null, false],
  ["40001", false],
  [new Error("other"), false],
  [invalid("consumer", "none"), false],
  ...["40001", "40003", "40P01", "55P03", "57P01", "57P02", "57P03", "53300", "08000", "08006", "CR000"].map((s): [unknown, boolean] => [coded(s), true]),
  ...["23505", "25P02", "57014", "22P02", "40002", "", "0800", "EACCES"].map((s): [unknown, boolean] => [coded(s), false]),
  ...["ECONNRESET", "ECONNREFUSED", "EPIPE", "ETIMEDOUT", "ENOTFOUND", "EAI_AGAIN"].map((s): [unknown, boolean] => [coded(s), true]),
  [new Error("Connection terminated unexpectedly"), true],
  [new Error("Connection terminated"), true],
  [new Error("Client has encountered a connection error and is not queryable"), true],
  [new Error("Client was closed and is not queryable"), true],
  [new Error("Query read timeout"), false],
  [new Error("Connection terminated due to connection timeout"), false],
  [caused(coded("40001")), true],
  [caused(caused(coded("ECONNRESET"))), true],
  [new AggregateError([new Error("first"), coded("ECONNREFUSED")]), true],
  // What the database has answered counts, whatever came with it.
  [new AggregateError([coded("23505"), coded("ECONNRESET")]), false],
  [aborted, false],
  [new AggregateError([aborted, coded("ECONNRESET")]), false],
  [new WarifuError({ op: "do", kind: "UNAVAILABLE", cause: coded("40001") }), true],
])("%s may be run again: %s", (error, want) => {
  expect(isRetryable(error)).toBe(want);
});

test("a chain of causes that never ends is followed so far only", () => {
  const circle = new Error("circle");
  circle.cause = circle;
  expect(isRetryable(circle)).toBe(false);
});

const common = { accepted: false, local: false, expiresAt: undefined } as const;
const stored = { outcome: "REJECTED", body: new Uint8Array(), contentType: "", metadata: {}, omitted: "NONE", completedAt: undefined } as const;

test.each<[InboxResult, string]>([
  [{ decision: "GRANTED", accepted: true, stored, expiresAt: undefined }, "ACK"],
  [{ ...common, decision: "DUPLICATE", accepted: true, stored, ownAttempt: false }, "ACK"],
  [{ ...common, decision: "MISMATCH" }, "DEAD_LETTER"],
  [{ ...common, decision: "TOO_OLD" }, "DEAD_LETTER"],
  [{ ...common, decision: "IN_DOUBT", retryAfterMs: 0 }, "PARK"],
])("disposition of %j", (result, kind) => {
  expect(disposition(result).kind).toBe(kind);
});

test("disposition of what was thrown: the handler's other event says nothing", () => {
  const elsewhere = invalid("event_id", "short");
  scopeError(elsewhere, false);
  const kinds = [invalid("event_id", "short"), new TypeError("a pool"), coded("23505"), elsewhere].map((e) => dispositionOf(e).kind);
  expect(kinds).toEqual(["DEAD_LETTER", "NACK", "NACK", "NACK"]);
});
