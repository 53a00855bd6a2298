/** Which later runs get the results that a client remembers. */

import { beforeEach, expect, test, vi } from "vitest";
import { stepReport } from "../../src/api/step-report.js";
import { stranger } from "../../src/consumer/qualified-record.js";
import { UnsavedSteps } from "../../src/steps/unsaved.js";

beforeEach(() => void vi.useFakeTimers());

/** A run has the fence and attempt of its grant, and its content. */
function memory() {
  const unsaved = new UnsavedSteps();
  const runOf = (fence: number, attempt: number, content = 0) =>
    [{ ...stranger, consumer: "checkout", eventId: "order", fence: BigInt(fence), attempt }, [{ scheme: "s", value: Uint8Array.of(content) }]] as const;
  return {
    put: (...run: Parameters<typeof runOf>) => unsaved.put(...runOf(...run), stepReport("mail", "FINISHED")),
    start: (...run: Parameters<typeof runOf>) => unsaved.noteGrant(...runOf(...run)),
    finds: (...run: Parameters<typeof runOf>) => unsaved.find(...runOf(...run), "mail") !== undefined,
  };
}

test.each([
  ["the same grant", 10, 2, 0, true],
  ["a later attempt", 11, 3, 0, true],
  ["an earlier grant", 9, 1, 0, true],
  ["a new record", 11, 2, 0, false],
  ["other content", 11, 3, 1, false],
])("a run of %s: fence %i, attempt %i, content %i, kept %s", (_, fence, attempt, content, kept) => {
  const { put, start, finds } = memory();
  put(10, 2);
  start(fence, attempt, content);
  expect([finds(fence, attempt, content), finds(20, 9)]).toEqual([kept, kept]);
});

test("a run of a new record does not get a result that the old one adds meanwhile", () => {
  const { put, start, finds } = memory();
  start(11, 1);
  put(10, 2);
  expect([finds(11, 1), finds(20, 9)]).toEqual([false, false]);
});

test("the attempt is that of the highest fence", () => {
  const { put, start, finds } = memory();
  put(11, 1);
  put(10, 5);
  start(12, 2);
  expect(finds(12, 2)).toBe(true);
});

test.each([[59, true], [61, false]])("after %i minutes, a result is kept: %s", (minutes, kept) => {
  const { put, finds } = memory();
  put(10, 2);
  vi.advanceTimersByTime(minutes * 60_000);
  expect(finds(11, 3)).toBe(kept);
});
