/** Differential tests: random histories and boundary requests must get identical responses from the memory and real servers. */

import type { MessageInitShape } from "@bufbuild/protobuf";
import { ConnectError } from "@connectrpc/connect";
import { beforeAll, describe, expect, it } from "vitest";
import type { ClaimRequestSchema, CompletionSchema, FailureSchema, GateSchema, ReconcileItemSchema } from "../../src/gen/warifu/v1/claim_pb.js";
import { Decision, Evidence, Outcome, ResultOmitted, Settlement, State, Status } from "../../src/gen/warifu/v1/claim_pb.js";
import { ErrorInfoSchema } from "../../src/gen/warifu/v1/error_pb.js";
import fc from "../fast-check.js";
import { soak } from "../soak.js";
import { summaryOf } from "./progress.js";
import type { RawClient } from "./raw.js";
import type { Event } from "./fixtures.js";
import { bytes, digest, attemptUuid, policies, seconds } from "./fixtures.js";
import { type Report, finished, noEffect, started, summaryOfSteps } from "./steps.js";
import { memorySubject, type Subject } from "./subject.js";

/**
 * One call. `fence` selects the n-th fencing token granted so far; 0 selects one that was never granted. `record` and `result`
 * are indexes into `results`. A digest is written "scheme=value". "retry" and "forget" are operator actions.
 */
type Op =
  | { readonly op: "claim"; readonly attempt: number; readonly digests: readonly string[]; readonly record: number; readonly gate?: Gate }
  | { readonly op: "save"; readonly attempt: number; readonly fence: number; readonly failure: MessageInitShape<typeof FailureSchema> }
  | { readonly op: "steps"; readonly attempt: number; readonly fence: number; readonly steps: Report[] }
  | { readonly op: "recover"; readonly attempt: number; readonly fence: number; readonly steps: Report[] }
  | { readonly op: "complete"; readonly attempt: number; readonly fence: number; readonly result: number }
  | { readonly op: "extend" | "release"; readonly attempt: number; readonly fence: number }
  | { readonly op: "reconcile"; readonly attempt: number; readonly ran: boolean; readonly digests: readonly string[] }
  | { readonly op: "retry" | "forget" };
type Gate = MessageInitShape<typeof GateSchema>;

const attempt = fc.integer({ min: 1, max: 3 });
const fence = fc.integer({ min: 0, max: 3 });
const digests = fc.constantFrom<readonly string[]>(["a=1"], ["a=1"], ["a=1", "b=1"], ["b=1"], ["a=2"], []);
const gate = fc.constantFrom<Gate>({}, {}, { crashesMax: 1 }, { restart: true }, { restart: true, expectedAttempt: 1 });
const failure = fc.record({
  dueIn: fc.constantFrom(seconds(0), seconds(600)), giveUp: fc.constantFrom(false, false, true),
  note: fc.constantFrom(bytes(""), bytes("n")), release: fc.constantFrom(true, true, false),
});
const anyOp: fc.Arbitrary<Op> = fc.oneof(
  { weight: 4, arbitrary: fc.record({ op: fc.constant("claim"), attempt, digests, record: fc.integer({ min: 0, max: 3 }) }) },
  { weight: 2, arbitrary: fc.record({ op: fc.constant("claim"), attempt, digests, record: fc.integer({ min: 0, max: 1 }), gate }) },
  { weight: 2, arbitrary: fc.record({ op: fc.constant("save"), attempt, fence, failure }) },
  { weight: 3, arbitrary: fc.record({ op: fc.constant("complete"), attempt, fence, result: fc.integer({ min: 1, max: 3 }) }) },
  { weight: 3, arbitrary: fc.record({ op: fc.constantFrom("extend", "release"), attempt, fence }) },
  { weight: 1, arbitrary: fc.record({ op: fc.constant("reconcile"), attempt, ran: fc.boolean(), digests }) },
  { weight: 1, arbitrary: fc.record({ op: fc.constantFrom("retry", "forget") }) },
);

/** A gated claim and what follows it. Its owner has the latest fencing token, so that most saves are accepted. */
const round: fc.Arbitrary<readonly Op[]> = attempt.chain((n) => {
  const owner = { attempt: fc.constant(n), fence: fc.constant(Infinity) };
  const claim = fc.record({ op: fc.constant("claim"), attempt: owner.attempt, digests: fc.constant([]), record: fc.constant(0), gate });
  const next: fc.Arbitrary<Op> = fc.oneof(
    { weight: 5, arbitrary: fc.record({ op: fc.constant("save"), ...owner, failure }) },
    { weight: 2, arbitrary: fc.record({ op: fc.constant("release"), ...owner }) },
    { weight: 2, arbitrary: fc.record({ op: fc.constantFrom("retry", "retry", "forget") }) },
  );
  return fc.tuple(claim, next, next);
});

const reports = (...kinds: ((name: string) => Report)[]) =>
  fc.uniqueArray(fc.constantFrom(...["a", "b"].flatMap((name) => kinds.map((kind) => kind(name)))), {
    minLength: 1, maxLength: 2, selector: ({ name }) => name,
  });
/** A claim or a recovery, and what its owner does with steps. */
const stepRound = (n: number): fc.Arbitrary<readonly Op[]> => {
  const owner = { attempt: fc.constant(n), fence: fc.constant(Infinity) };
  const lookups = fc.oneof(fc.constant<Report[]>([]), reports(finished, noEffect));
  const claim = fc.record({ op: fc.constant("recover"), ...owner, steps: lookups });
  const steps = reports(started, started, finished, noEffect, (name) => started(name, 2), (name) => noEffect(name, 2));
  const next: fc.Arbitrary<Op> = fc.oneof(
    { weight: 8, arbitrary: fc.record({ op: fc.constant("steps"), ...owner, steps }) },
    { weight: 3, arbitrary: fc.record({ op: fc.constant("release"), ...owner }) },
    { weight: 1, arbitrary: fc.record({ op: fc.constant("save"), ...owner, failure }) },
    { weight: 1, arbitrary: fc.record({ op: fc.constantFrom("retry", "forget") }) },
  );
  return fc.tuple(claim, next, next, next, next);
};
const histories = {
  steps: fc.tuple(stepRound(1), stepRound(2), stepRound(3)).map((rounds) => rounds.flat()),
  "any calls": fc.array(anyOp, { minLength: 3, maxLength: 14 }),
  "failing runs": fc.array(round, { minLength: 2, maxLength: 5 }).map((rounds) => rounds.flat()),
};

const results = [
  undefined,
  { outcome: Outcome.SUCCEEDED, result: bytes("x") },
  { outcome: Outcome.REJECTED, result: bytes("x"), metadata: { b: "2", a: "1" } },
  { outcome: Outcome.SUCCEEDED, result: bytes(""), contentType: "text/plain" },
];
const ranAt = seconds(Math.floor(Date.now() / 1000));

type Both = () => readonly [Subject, Subject];

export function differentialTests(real: () => Subject): void {
  const memory = memorySubject(true);
  let subjects: readonly [Subject, Subject] | undefined;
  beforeAll(async () => {
    for (const [name, policy] of Object.entries(policies)) await memory.declare(name, policy);
    subjects = [memory, real()];
  });
  const both: Both = () => {
    if (subjects === undefined) throw new Error("the servers did not start");
    return subjects;
  };
  describe.concurrent("random histories get the same responses", () => { historyTests(both); });
  describe("boundary requests get the same responses", () => { requestTests(both); });
}

function historyTests(both: Both): void {
  const cases = [["plain", "any calls"], ["lenient", "any calls"], ["plain", "failing runs"], ["plain", "steps"]] as const;
  it.each(cases)("for the consumer %s: %s", async (consumer, kind) => {
    let runs = 0;
    await fc.assert(
      fc.property(histories[kind], async (ops) => {
        const eventId = `${consumer}-${String(++runs)}-${String(Math.random())}`;
        const [a, b] = await Promise.all(both().map((s) => runHistory(s, { consumer, eventId }, ops)));
        expect(a).toEqual(b);
      }),
      { numRuns: soak(8, 300) },
    );
  });
}

/** Applies the operations and returns their responses, with each fencing token replaced by its rank. */
async function runHistory(s: Subject, event: Event, ops: readonly Op[]): Promise<unknown[]> {
  const fences = [1n];
  const rank = (f: bigint | undefined): number => {
    if (f !== undefined && !fences.includes(f)) fences.push(f);
    expect([...fences].sort((x, y) => (x < y ? -1 : 1))).toEqual(fences); // fencing tokens only increase
    return f === undefined ? -1 : fences.indexOf(f);
  };
  const responses: unknown[] = [];
  for (const op of ops) {
    responses.push([op, await applyOp(s, event, op, fences, rank).catch((error: unknown) => errorOf(error))]);
  }
  const { record: r } = await s.rpc.lookup(event);
  if (r === undefined) throw new Error("no record");
  const times = [r.leaseUntil, r.expiresAt, r.grantedAt, r.claimedAt].map((time) => time !== undefined);
  const rest = [r.takeover, r.digestSchemes, resultOf(r.result), r.onLeaseLoss, times, summaryOf(r.progress), r.failed];
  responses.push(summaryOfSteps(r.steps));
  responses.push([State[r.state], r.attempt, r.attemptId, rank(r.fence > 0n ? r.fence : undefined), ...rest]);
  return responses;
}

async function applyOp(
  s: Subject,
  event: Event,
  op: Op,
  fences: readonly bigint[],
  rank: (f: bigint | undefined) => number,
): Promise<unknown> {
  const owner = (o: { readonly attempt: number; readonly fence: number }) =>
    ({ ...event, attemptId: attemptUuid(o.attempt), fence: fences[o.fence] ?? fences.at(-1) ?? 1n });
  const parseDigests = (texts: readonly string[]) => texts.map((text) => digest(text.slice(2), text.slice(0, 1)));
  switch (op.op) {
    case "claim": {
      const record = results[op.record];
      const oneShot = record === undefined ? {} : { record };
      const r = await s.rpc.claim({
        ...event, attemptId: attemptUuid(op.attempt), digests: parseDigests(op.digests), ...oneShot,
        ...(op.gate && { gate: op.gate }),
      });
      const { grant: g } = r;
      const grant = [g?.attempt, g?.takeover, g?.recorded, g?.attemptId, rank(g?.fence), roundedLease(g?.leaseRemaining)];
      const rest = [resultOf(r.result), r.retryAfter !== undefined, r.expiresAt !== undefined, summaryOf(r.progress)];
      return [Decision[r.decision], r.accepted, r.ownAttempt, grant, rest];
    }
    case "complete": {
      const r = await s.rpc.complete({ ...owner(op), completion: results[op.result] ?? {} });
      return [Status[r.status], State[r.state], r.accepted, r.expiresAt !== undefined];
    }
    case "extend": {
      const { results: [item] } = await s.rpc.extend({ items: [{ ...owner(op), lease: seconds(1200) }] });
      if (item?.result.case !== "extend") return item;
      const { status, state, leaseRemaining } = item.result.value;
      return [Status[status], State[state], roundedLease(leaseRemaining)];
    }
    case "release": {
      const r = await s.rpc.release(owner(op));
      return [Status[r.status], State[r.state]];
    }
    case "save": {
      const { results: [item] } = await s.rpc.save({ items: [{ ...owner(op), failure: op.failure }] });
      return item;
    }
    case "steps":
      return (await s.rpc.save({ items: [{ ...owner(op), steps: op.steps }] })).results;
    case "recover": {
      const r = await s.rpc.claim({ ...owner(op), recoverFence: owner(op).fence, recoveredSteps: op.steps });
      return [Decision[r.decision], r.grant?.takeover, rank(r.grant?.fence), summaryOfSteps(r.steps)];
    }
    case "reconcile": {
      const evidence = op.ran ? Evidence.RAN : Evidence.MAY_HAVE_RUN;
      const run = { ...event, attemptId: attemptUuid(op.attempt), digests: parseDigests(op.digests), evidence, ranAt };
      const { results: [item] } = await s.rpc.reconcile({ items: [run] });
      if (item?.result.case !== "reconcile") return item;
      const { settlement, state, findingId } = item.result.value;
      return [Settlement[settlement], State[state], findingId !== ""];
    }
    case "retry":
      return s.resolveRetry(event.consumer, event.eventId).then(() => "done", () => "refused");
    case "forget":
      return s.forget(event.consumer, event.eventId).then(() => "done", () => "refused");
  }
}

/** Rounds a lease to units of five minutes, because real time passes during the test. */
function roundedLease(d: { readonly seconds: bigint; readonly nanos: number } | undefined): number {
  return d === undefined ? -1 : Math.round((Number(d.seconds) + d.nanos / 1e9) / 300);
}

function resultOf(r: Awaited<ReturnType<RawClient["claim"]>>["result"]): unknown {
  if (r === undefined) return undefined;
  return [r.outcome, new TextDecoder().decode(r.result), r.contentType, r.metadata, r.resultOmitted, r.completedAt !== undefined];
}

function errorOf(error: unknown): unknown {
  const e = ConnectError.from(error);
  const info = e.findDetails(ErrorInfoSchema)[0];
  const wire = [info?.reason, info?.field, info?.limit, info?.notApplied, info?.retryAfter?.seconds];
  return [e.code, e.rawMessage, wire, (info?.requestId ?? "") !== ""];
}

const attemptId = attemptUuid(1);
const ok = { consumer: "plain", eventId: "e", attemptId };
/** A claim that also completes its event with this result. */
const result = (more: MessageInitShape<typeof CompletionSchema>): MessageInitShape<typeof ClaimRequestSchema> =>
  ({ ...ok, record: { outcome: Outcome.SUCCEEDED, ...more } });
const at = (fromNow: number): { seconds: bigint; nanos: number } => seconds(Math.floor(Date.now() / 1000) + fromNow);
const many = <T>(n: number, make: (i: number) => T): T[] => Array.from({ length: n }, (_, i) => make(i));

/** Requests at a limit or just beyond it. */
const claims: MessageInitShape<typeof ClaimRequestSchema>[] = [
  { ...ok, consumer: "" }, { ...ok, consumer: "a b" }, { ...ok, consumer: "c".repeat(128) }, { ...ok, consumer: "c".repeat(129) }, { ...ok, consumer: "A./_-9" },
  { ...ok, eventId: "" }, { ...ok, eventId: "e".repeat(512) }, { ...ok, eventId: "e".repeat(513) }, { ...ok, eventId: "é".repeat(257) }, { ...ok, eventId: "a\0" },
  { ...ok, attemptId: "x" }, {
    ...ok, attemptId: attemptUuid(0).replace(/[1-9a-f]/g, "0"),
  }, { ...ok, attemptId: `{${attemptUuid(1)}}` }, { ...ok, consumer: "hold", attemptId: "" },
  { ...ok, digests: many(9, (i) => digest("v", `s${String(i)}`)) }, { ...ok, digests: [digest("v", "")] }, { ...ok, digests: [digest("v", "s".repeat(65))] },
  { ...ok, digests: [digest("")] }, { ...ok, digests: [digest("v".repeat(65))] }, { ...ok, digests: [digest("1"), digest("2")] }, { ...ok, digests: [digest("v", "a\n")] },
  { ...ok, lease: { seconds: 0n, nanos: 999_999_999 } }, { ...ok, lease: seconds(86_401) }, { ...ok, lease: { seconds: 1n, nanos: -1 } }, { ...ok, consumer: "short", lease: seconds(2001) },
  { ...ok, eventTime: seconds(0) }, { ...ok, eventTime: { seconds: 1n, nanos: 1_000_000_000 } }, { ...ok, eventTime: at(600) }, { ...ok, eventTime: at(-1), eventId: "t" },
  { ...ok, consumer: "strict" }, { ...ok, consumer: "strict", digests: [digest("1")] }, { ...ok, consumer: "strict", digests: [digest("1")], eventTime: at(40) },
  { ...ok, recoverFence: -1n },
  { ...ok, recoveredSteps: [finished("a")] }, { ...ok, recoverFence: 1n, recoveredSteps: [started("a")] },
  { ...ok, redeliveryWindow: seconds(-1) }, { ...ok, redeliveryWindow: { seconds: 1n, nanos: -5 } },
  { ...ok, wait: seconds(31) }, { ...ok, wait: seconds(-1) }, { ...ok, wait: { seconds: 1n, nanos: -5 } },
  result({ outcome: Outcome.UNSPECIFIED }), result({ result: new Uint8Array((256 << 10) + 1) }), { ...ok, consumer: "short", record: { outcome: Outcome.SUCCEEDED, result: bytes("12345678901") } },
  result({ contentType: "c".repeat(256) }), result({ contentType: "a\tb" }), result({ resultSha256: bytes("x") }), result({ resultOmitted: ResultOmitted.SHREDDED }),
  result({ resultOmitted: ResultOmitted.TOO_LARGE, result: bytes("x") }), result({ resultOmitted: ResultOmitted.TOO_LARGE, resultSha256: bytes("x") }),
  result({ metadata: Object.fromEntries(many(17, (i) => [`k${String(i)}`, ""])) }), result({ metadata: { "": "x" } }), result({ metadata: { k: "v".repeat(4096) } }),
];

/** An item of Reconcile, which reports a handler that ran without a grant. */
const runOf = (more: object, i: number): MessageInitShape<typeof ReconcileItemSchema> =>
  ({ ...ok, eventId: `run${String(i)}`, evidence: Evidence.RAN, ranAt, ...more });
const runs = [
  {}, { attemptId: "" }, { evidence: 0 }, { ranAt: seconds(0) }, { ranAt: at(600) }, { evidence: Evidence.MAY_HAVE_RUN, completion: { outcome: 1 } },
  { completion: { outcome: 0 } }, { completion: { outcome: 1, resultOmitted: ResultOmitted.UNPROTECTED, result: bytes("x") } },
  { completion: { outcome: 1, resultOmitted: ResultOmitted.UNPROTECTED, resultSha256: bytes("x") } }, { completion: { outcome: 2, resultOmitted: ResultOmitted.UNPROTECTED } },
  { digests: [digest("")] }, { consumer: "strict" },
].map(runOf);

const owners = [{ ...ok, fence: 0n }, { ...ok, fence: -1n }, { ...ok, fence: 1n, attemptId: "" }, { ...ok, eventId: "", fence: 1n }, { ...ok, consumer: "!", fence: 1n }];

function requestTests(both: Both): void {
  const expectSameResponse = async (call: (rpc: RawClient) => Promise<unknown>): Promise<void> => {
    const [a, b] = await Promise.all(both().map((s) => call(s.rpc).catch((error: unknown) => errorOf(error))));
    expect(a).toEqual(b);
  };
  const items = (rs: readonly { readonly result: { readonly case: string | undefined; readonly value?: unknown } }[]): unknown =>
    rs.map((r) => (r.result.case === "error" ? { ...(r.result.value as { info?: object }), info: undefined } : r.result.case));

  it("Claim and BatchClaim", async () => {
    for (const claim of claims) await expectSameResponse(async (rpc) => Decision[(await rpc.claim(claim)).decision]);
    // Batches of mixed items, of none, of one more than the limit of 500, and of 500 very large items.
    await expectSameResponse(async (rpc) => items((await rpc.batchClaim({ items: claims.slice(0, 30) })).results));
    await expectSameResponse(async (rpc) => items((await rpc.batchClaim({ items: [] })).results));
    await expectSameResponse(async (rpc) => items((await rpc.batchClaim({ items: many(501, () => ok) })).results));
    await expectSameResponse(
      async (rpc) => items(
        (await rpc.batchClaim({
          items: many(
            500,
            (i) => ({
              ...ok,
              eventId: `${String(i)}${"e".repeat(480)}`,
              digests: many(8, (n) => digest("v".repeat(64), `${"s".repeat(60)}${String(n)}`)),
            }),
          ),
        })).results,
      ),
    );
  });

  it("Release, Complete, Extend, Reconcile and Lookup", async () => {
    for (const owner of owners) {
      await expectSameResponse(async (rpc) => Status[(await rpc.release(owner)).status]);
      await expectSameResponse(
        async (rpc) => Status[(await rpc.complete({ ...owner, completion: { outcome: Outcome.SUCCEEDED } })).status],
      );
    }
    await expectSameResponse(
      async (rpc) => items((await rpc.extend({ items: [...owners, { ...ok, fence: 1n, lease: seconds(0) }] })).results),
    );
    await expectSameResponse(
      async (rpc) => items((await rpc.batchComplete({ items: [...owners, { ...ok, fence: 1n }] })).results),
    );
    await expectSameResponse(async (rpc) => items((await rpc.reconcile({ items: runs })).results));
    await expectSameResponse((rpc) => rpc.lookup({ consumer: "", eventId: "e" }));
    await expectSameResponse((rpc) => rpc.lookup({ consumer: "plain", eventId: "nobody's" }));
    await expectSameResponse((rpc) => rpc.getPolicy({ consumer: "" }));
  });

  it("Save", async () => {
    const day = 86_400;
    const failures = [
      {}, { dueIn: seconds(-1) }, { dueIn: seconds(400 * day) }, { dueIn: seconds(400 * day + 1) },
      { dueIn: seconds(-1), giveUp: true }, { note: new Uint8Array(128) }, { note: new Uint8Array(129) },
      { dueIn: seconds(-1), note: new Uint8Array(129) }, { dueIn: { seconds: 1n, nanos: -5 } },
    ];
    const owner = { ...ok, fence: 1n };
    const { TOO_LARGE, SHREDDED } = ResultOmitted;
    const steps: Report[][] = [
      ...["", "é".repeat(64), "é".repeat(65), "a\u0085"].map((name) => [finished(name)]), [{ name: "a" }], [started("a", 0)],
      [{ ...started("a"), result: bytes("1") }], [finished("a"), started("a")], many(101, (i) => finished(String(i))),
      ...[TOO_LARGE, SHREDDED].flatMap((resultOmitted) => ["", "1"].map((text) => [{ ...finished("a", text), resultOmitted }])),
    ];
    const saves = [
      owner, ...owners, ...failures.map((f) => ({ ...owner, failure: f })), ...steps.map((each) => ({ ...owner, steps: each })),
      { ...owner, failure: {}, steps: [finished("a")] },
    ];
    for (const batch of [saves, [], many(501, () => owner)]) {
      await expectSameResponse(async (rpc) => items((await rpc.save({ items: batch })).results));
    }
  });

  it.each(["plain", "hourly", "undeclared"])("the retention of a record of %s", async (consumer) => {
    const hoursKept = async (rpc: RawClient, eventId: string): Promise<number> => {
      const { record } = await rpc.lookup({ consumer, eventId });
      return Math.round(Number((record?.expiresAt?.seconds ?? 0n) - (record?.claimedAt?.seconds ?? 0n)) / 3600);
    };
    for (const hours of [0, 4, 25, 72, 5000, 50_000_000]) {
      const claim = { consumer, eventId: `window${String(hours)}`, attemptId, redeliveryWindow: seconds(hours * 3600) };
      await expectSameResponse(async (rpc) => [(await rpc.claim(claim)).decision, await hoursKept(rpc, claim.eventId)]);
    }
    await expectSameResponse(async (rpc) => {
      await rpc.reconcile({ items: [runOf({ consumer, eventId: "unprotected" }, 0)] });
      return hoursKept(rpc, "unprotected");
    });
  });

  it.each([...Object.keys(policies), "undeclared"])("GetPolicy for %s", async (consumer) => {
    await expectSameResponse(async (rpc) => ({ ...(await rpc.getPolicy({ consumer })), version: undefined }));
  });
}
