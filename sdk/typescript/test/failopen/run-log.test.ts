/**
 * Tests RunLog, which journals the handlers that run without a grant during an outage. A run is open from `begin`. It is pending
 * (or waiting) from its end until the server has been informed and the run is removed. A discarded run had no effect.
 */

import { afterEach, describe, expect, test, vi } from "vitest";
import { Evidence, Outcome, ResultOmitted } from "../../src/gen/warifu/v1/claim_pb.js";
import type { Completion, ReconcileItem } from "../../src/gen/warifu/v1/claim_wire.js";
import type { JournalEntry } from "../../src/journal/journal.js";
import { journalError, memoryJournal } from "../../src/journal/journal.js";
import type { Run } from "../../src/journal/run-log.js";
import { RunLog } from "../../src/journal/run-log.js";
import { withoutResult } from "../../src/journal/entry.js";
import { timestampOf } from "../../src/encoding/time.js";
import fc from "../fast-check.js";
import { useFakeTime, advanceTime } from "./fake.js";
import { ArrayJournal } from "./array-journal.js";

afterEach(() => vi.useRealTimers());

function item(n: number): ReconcileItem {
  return {
    consumer: "inventory",
    eventId: `order-${String(n)}`,
    attemptId: `attempt-${String(n)}`,
    digests: [{ scheme: "sha256/order.v1", value: new Uint8Array([1, n]) }],
    evidence: Evidence.MAY_HAVE_RUN,
    ranAt: timestampOf(1000 * n + 1),
  };
}

/** A completion with a body of `bytes` bytes. It is a success if n is even, and a rejection otherwise. */
function completion(n: number, bytes: number): Completion {
  const outcome = n % 2 === 0 ? Outcome.SUCCEEDED : Outcome.REJECTED;
  const result = new Uint8Array(bytes).fill(n);
  return { ...withoutResult({ outcome }), result, contentType: "text/plain", metadata: { n: String(n) } };
}

/** Summarizes each pending run as "event evidence", followed by its body size or "omitted". */
function pending(runs: RunLog, after = 0, limit = Infinity): string[] {
  return runs.pending(after, limit).map(({ item: { eventId, evidence, completion: c } }) => {
    const summary = c === undefined
      ? ""
      : ` ${c.resultOmitted === ResultOmitted.UNSPECIFIED ? String(c.result.length) : "omitted"}`;
    return `${eventId} ${Evidence[evidence]}${summary}`;
  });
}

test.each([
  ["in memory", undefined],
  ["persistent", [] as JournalEntry[]],
])("a run is pending from its end until it is removed, in the order in which runs began: %s", async (_, entries) => {
  const runs = new RunLog(entries === undefined ? memoryJournal() : new ArrayJournal(entries));
  const all: Run[] = [];
  for (let n = 0; n < 5; n++) all.push(await runs.begin(item(n)));
  const [a, b, c, d, e] = all as [Run, Run, Run, Run, Run];
  expect(pending(runs)).toEqual([]);
  await runs.complete(d, completion(3, 10));
  runs.endUnknown(a);
  await runs.discard(b);
  await runs.complete(c, completion(2, 10));
  expect(pending(runs)).toEqual(["order-0 MAY_HAVE_RUN", "order-2 RAN 10", "order-3 RAN 10"]);
  expect(pending(runs, a.id, 1)).toEqual(["order-2 RAN 10"]);
  expect(runs.stats()).toMatchObject({ waiting: 3, open: 1, oldest: new Date(1), broken: false, refused: 0 });
  const two = runs.pending(0, 2);
  await runs.remove(two);
  await runs.remove(two); // removal is idempotent
  expect(pending(runs)).toEqual(["order-3 RAN 10"]);
  for (const again of [runs.complete(d, completion(3, 1)), runs.discard(b)]) await expect(again).rejects.toThrow("already ended");
  expect(() => { runs.endUnknown(a); }).toThrow("already ended");
  await runs.discard(e);
  await runs.remove(runs.pending(0, 9));
  expect(runs.stats()).toMatchObject({ waiting: 0, open: 0, bytes: 0, oldest: undefined });
  const last = await runs.begin(item(9));
  await runs.close();
  await runs.close();
  const closed = { reason: "BROKEN", op: "journal" };
  for (const late of [runs.begin(item(10)), runs.complete(last, completion(9, 1)), runs.discard(last), runs.remove([])]) {
    await expect(late).rejects.toMatchObject(closed);
  }
  expect(() => runs.pending(0, 1)).toThrow("closed");
  expect(runs.stats().broken).toBe(true);
});

test("after a restart, open runs are MAY_HAVE_RUN, ended runs are unchanged, and IDs are not reused", async () => {
  const entries: JournalEntry[] = [];
  const first = new RunLog(new ArrayJournal(entries));
  await first.begin(item(0));
  await first.complete(await first.begin(item(1)), completion(1, 5000));
  await first.discard(await first.begin(item(2)));
  first.endUnknown(await first.begin(item(3)));
  const second = new RunLog(new ArrayJournal(entries));
  expect(pending(second)).toEqual(["order-0 MAY_HAVE_RUN", "order-1 RAN 5000", "order-3 MAY_HAVE_RUN"]);
  const [, ran] = second.pending(0, 9);
  expect(ran?.item).toMatchObject({ ...item(1), evidence: Evidence.RAN, completion: completion(1, 5000) });
  // Each entry costs 40 bytes besides its data.
  expect(second.stats().bytes).toBe(entries.reduce((n, e) => n + 40 + e.data.length, 0));
  const next = await second.begin(item(4));
  expect(next.id).toBe(Math.max(...entries.map((e) => e.id)));
  expect(new Set(entries.map((e) => e.id)).size).toBe(4);
  const damaged = new ArrayJournal([{ id: 1, data: new Uint8Array([0xff, 0xff]) }]);
  expect(() => new RunLog(damaged)).toThrow(/DAMAGED.*move the journal aside/);
});

test("a full journal rejects new runs, but open runs can still complete", async () => {
  const entries: JournalEntry[] = [];
  const runs = new RunLog(new ArrayJournal(entries));
  const all: Run[] = [];
  let full: unknown;
  while (full === undefined) {
    await runs.begin(item(all.length)).then((run) => all.push(run), (e: unknown) => { full = e; });
  }
  expect(full).toMatchObject({ reason: "FULL" });
  expect(all.length).toBeGreaterThan(40);
  const [first, second] = all as [Run, Run];
  await runs.complete(first, completion(0, 20_000)); // no space for its body
  // Each run reserved 1 KiB for its completion when it began.
  await runs.complete(second, completion(1, 900));
  for (const run of all.slice(2)) await runs.complete(run, completion(2, 1));
  const summary = pending(runs);
  expect(summary.slice(0, 3)).toEqual(["order-0 RAN omitted", "order-1 RAN 900", "order-2 RAN 1"]);
  const kept = runs.pending(0, 1)[0]?.item.completion;
  expect(kept).toMatchObject({ outcome: Outcome.SUCCEEDED, contentType: "text/plain", resultOmitted: ResultOmitted.TOO_LARGE });
  expect(kept?.resultSha256).toEqual(new Uint8Array(await crypto.subtle.digest("SHA-256", new Uint8Array(20_000))));
  const { bytes, bytesMax, refused } = runs.stats();
  expect([bytes <= bytesMax, refused]).toEqual([true, 1]);
  expect(bytes).toBe(entries.reduce((n, e) => n + 40 + e.data.length, 0));
  await runs.complete(await runs.begin(item(99)), completion(2, 20_000)); // unused reserved space was freed
  expect(pending(new RunLog(new ArrayJournal(entries)))).toEqual(pending(runs));
});

const many = Object.fromEntries(Array.from({ length: 17 }, (_, n) => [String(n), ""]));
const big = "x".repeat((4 << 10) + 1);
// The limits are 512 KiB of body, and 16 pairs and 4 KiB of metadata. The last column is whether the completion is kept whole.
test.each<[string, Partial<Completion>, boolean]>([
  ["body too large", { result: new Uint8Array((512 << 10) + 1) }, false],
  ["metadata too large", { metadata: { k: big } }, false],
  ["too many metadata pairs", { metadata: many }, false],
  ["content type too long", { contentType: big }, false],
  ["already omitted", { resultOmitted: ResultOmitted.TOO_LARGE, resultSha256: new Uint8Array(32).fill(7) }, true],
  ["at the limits", { result: new Uint8Array(512 << 10), contentType: "t".repeat(255), metadata: { k: big.slice(2) } }, true],
])("an oversized completion is journaled without its result: %s", async (_, overrides, keptWhole) => {
  const entries: JournalEntry[] = [];
  const runs = new RunLog(new ArrayJournal(entries, 1 << 20));
  const done = { ...withoutResult({ outcome: Outcome.REJECTED }), ...overrides };
  await runs.complete(await runs.begin(item(1)), done);
  const kept = new RunLog(new ArrayJournal(entries)).pending(0, 1)[0]?.item.completion;
  const { result, ...rest } = done;
  if (keptWhole) expect([kept, Buffer.compare(kept?.result ?? new Uint8Array(), result)]).toMatchObject([rest, 0]);
  const omitted = { outcome: Outcome.REJECTED, resultOmitted: ResultOmitted.TOO_LARGE, result: new Uint8Array() };
  if (!keptWhole) expect(kept).toMatchObject(omitted);
  if (!keptWhole) expect(kept?.resultSha256).toHaveLength(32);
});

test.each<[string, Partial<ReconcileItem>]>([
  ["no consumer", { consumer: "" }],
  ["no event", { eventId: "" }],
  ["no attempt", { attemptId: "" }],
  ["long event", { eventId: "é".repeat(257) }],
  ["too many digests", { digests: Array.from({ length: 9 }, () => item(0).digests).flat() }],
  ["long digest value", { digests: item(0).digests.map((d) => ({ ...d, value: new Uint8Array(65) })) }],
])("a run beyond the API's limits is rejected as INVALID: %s", async (_, overrides) => {
  const runs = new RunLog(memoryJournal());
  await expect(runs.begin({ ...item(1), ...overrides })).rejects.toMatchObject({ kind: "INVALID" });
  await runs.begin({ ...item(1), eventId: "é".repeat(256) });
  expect(runs.stats()).toMatchObject({ open: 1, refused: 0 });
});

describe("a journal that fails", () => {
  // The last column is whether the statistics report the journal as broken.
  test.each([
    ["FULL", journalError("FULL", "no space"), false],
    ["BROKEN", journalError("BROKEN", "gone"), true],
    ["a custom journal's error", new Error("quota"), true],
  ])("%s: no run begins, and open runs can complete after it recovers", async (_, fault, broken) => {
    const entries: JournalEntry[] = [];
    const journal = new ArrayJournal(entries);
    const runs = new RunLog(journal);
    const run = await runs.begin(item(0));
    const empty = await runs.begin(item(1));
    journal.fault = () => Promise.reject(fault);
    await runs.discard(empty);
    await expect(runs.begin(item(2))).rejects.toBe(fault);
    await expect(runs.complete(run, completion(0, 10))).rejects.toBe(fault);
    expect(pending(runs)).toEqual([]);
    expect(runs.stats()).toMatchObject({ open: 1, waiting: 0, refused: 1, broken });
    journal.fault = () => Promise.resolve();
    await runs.complete(run, completion(0, 10));
    expect(runs.stats().broken).toBe(false);
    const done = runs.pending(0, 9);
    journal.fault = () => Promise.reject(fault);
    await expect(runs.remove(done)).rejects.toBe(fault);
    expect(pending(runs)).toEqual([]);
    journal.fault = () => Promise.resolve();
    await runs.close(); // retries the failed removal
    expect(entries).toEqual([]);
  });

  test("a caller that aborts during a slow write does not run, and its entry is removed", async () => {
    const entries: JournalEntry[] = [];
    const journal = new ArrayJournal(entries);
    const runs = new RunLog(journal);
    let unblock = (): void => undefined;
    const slow = new Promise<void>((resolve) => { unblock = resolve; });
    journal.fault = () => slow;
    const caller = new AbortController();
    const begun = runs.begin(item(0), caller.signal);
    caller.abort("left");
    await expect(begun).rejects.toBe("left");
    expect(runs.stats()).toMatchObject({ open: 0, bytes: 0, refused: 0 });
    await expect(runs.begin(item(1), caller.signal)).rejects.toBe("left");
    unblock();
    await runs.begin(item(2));
    expect(pending(new RunLog(new ArrayJournal(entries)))).toEqual(["order-2 MAY_HAVE_RUN"]);
  });

  test("completing or discarding a run waits at most 10 s for a journal that hangs", async () => {
    useFakeTime();
    const journal = new ArrayJournal([]);
    const runs = new RunLog(journal);
    const run = await runs.begin(item(0));
    const other = await runs.begin(item(1));
    journal.fault = () => new Promise(() => undefined);
    const ended = runs.complete(run, completion(0, 1)).then(() => "ran", String);
    const discarded = runs.discard(other).then(() => "voided", String);
    await advanceTime(9999);
    expect(runs.stats()).toMatchObject({ open: 1, waiting: 0 });
    await advanceTime(1);
    expect(await Promise.all([ended, discarded])).toEqual([expect.stringContaining("timed out"), "voided"]);
    runs.endUnknown(run);
    expect(pending(runs)).toEqual(["order-0 MAY_HAVE_RUN"]);
  });
});

/** The model of one run: what a restart must or may recover for it. */
interface ModelRun {
  readonly n: number;
  run: Run | undefined;
  /** Whether a restart must recover the run. */
  must: boolean;
  /** Whether its completion was acknowledged, and whether one was attempted. */
  ran: boolean;
  mayRan: boolean;
}

test("random calls, faults, crashes and restarts lose nothing", async () => {
  // "ran", "void" and "unknown" end an open run by complete, discard and endUnknown. "settle" removes up to x pending runs.
  // "fault" fails the next 0-3 journal writes, and "crash" reopens the journal.
  const names = ["begin", "begin", "ran", "void", "unknown", "settle", "fault", "crash"] as const;
  const ops = fc.array(fc.tuple(fc.constantFrom(...names), fc.nat(20)), { maxLength: 60 });
  await fc.assert(
    fc.property(ops, async (history) => {
      const entries: JournalEntry[] = [];
      let journal = new ArrayJournal(entries);
      let runs = new RunLog(journal);
      const all: ModelRun[] = [];
      for (const [op, x] of history) {
        const open = all.filter((k) => k.run !== undefined);
        const one = open[x % Math.max(1, open.length)];
        if (op === "begin") {
          const known: ModelRun = { n: all.length, run: undefined, must: false, ran: false, mayRan: false };
          all.push(known);
          known.run = await runs.begin(item(known.n)).catch(() => undefined);
          known.must = known.run !== undefined;
        } else if (op === "fault") {
          let failuresLeft = x % 4;
          journal.fault = () => (failuresLeft-- > 0 ? Promise.reject(new Error("disk")) : Promise.resolve());
        } else if (op === "settle") {
          for (const { item: settled } of runs.pending(0, x)) {
            Object.assign(all[Number(settled.eventId.slice(6))] ?? {}, { must: false });
          }
          await runs.remove(runs.pending(0, x)).catch(() => undefined);
        } else if (op === "crash") {
          journal = new ArrayJournal(entries);
          runs = new RunLog(journal);
          const found = new Map(runs.pending(0, Infinity).map((r) => [r.item.eventId, r.item]));
          for (const k of all) {
            const entry = found.get(`order-${String(k.n)}`);
            expect(entry !== undefined || !k.must, `run ${String(k.n)} is lost`).toBe(true);
            // The evidence must be RAN if the completion was acknowledged, and must not be if none was attempted.
            const ran = entry?.evidence === Evidence.RAN;
            expect(
              entry === undefined || ((!k.ran || ran) && (k.mayRan || !ran)), `run ${String(k.n)} has the wrong evidence`,
            ).toBe(true);
            Object.assign(k, { run: undefined, must: entry !== undefined, ran, mayRan: ran });
          }
        } else if (one?.run !== undefined) {
          const run = one.run;
          one.run = undefined;
          if (op === "ran") {
            one.mayRan = true;
            await runs.complete(run, completion(one.n, 10 * x)).then(() => { one.ran = true; }, () => { one.run = run; });
          } else if (op === "void") {
            one.must = false;
            await runs.discard(run);
          } else runs.endUnknown(run);
        }
        const want = all.filter((k) => k.must && k.run === undefined).length;
        expect(runs.stats().waiting).toBe(want);
        expect(pending(runs)).toHaveLength(want);
      }
    }),
    { numRuns: 60 },
  );
});
