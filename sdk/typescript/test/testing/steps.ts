/** Saves of steps, and what open steps do to releases and recoveries. */

import type { MessageInitShape } from "@bufbuild/protobuf";
import { expect } from "vitest";
import type { Step, StepReportSchema } from "../../src/gen/warifu/v1/claim_pb.js";
import { Decision, Evidence, State, Status, StepSource, StepStatus } from "../../src/gen/warifu/v1/claim_pb.js";
import {
  type OnBoth, attemptUuid, bytes, claimWithLongLease, claimWithShortLease, doneCompletion, otherAttemptId, ownAttemptId,
} from "./fixtures.js";
import type { Subject } from "./subject.js";

export type Report = MessageInitShape<typeof StepReportSchema>;

export const started = (name: string, number = 1): Report => ({ name, number, status: StepStatus.STARTED });
export const noEffect = (name: string, number = 1): Report => ({ name, number, status: StepStatus.NO_EFFECT });
export const finished = (name: string, result = "1"): Report => ({ name, result: bytes(result), status: StepStatus.FINISHED });

export function summaryOfSteps(steps: readonly Step[] = []): string[] {
  return steps.map(({ name, status, number, result, resultOmitted, source }) =>
    [name, StepStatus[status], number, resultOmitted ? "omitted" : new TextDecoder().decode(result), StepSource[source]].join(" "));
}

async function begin(s: Subject, consumer = "plain", arrange = claimWithLongLease) {
  const event = { consumer, eventId: `${s.prefix}steps` };
  const owner = { ...event, attemptId: ownAttemptId, fence: await arrange(s, event) };
  /** Returns the status and the state, or the invalid field. */
  const save = async (...steps: Report[]) => {
    const result = (await s.rpc.save({ items: [{ ...owner, steps }] })).results[0]?.result;
    return result?.case === "save" ? `${Status[result.value.status]} ${State[result.value.state]}` : result?.value?.info?.field;
  };
  const claim = (more = {}) => s.rpc.claim({ ...event, attemptId: otherAttemptId, ...more });
  return { event, owner, save, claim };
}

type Owner = Awaited<ReturnType<typeof begin>>["owner"];

const endings: Record<string, (s: Subject, owner: Owner) => Promise<unknown>> = {
  release: (s, owner) => s.rpc.release(owner),
  abandon: (s, owner) => s.rpc.reconcile({ items: [{ ...owner, evidence: Evidence.NOT_STARTED }] }),
  "report of a failure": (s, owner) => s.rpc.save({ items: [{ ...owner, failure: { release: true } }] }),
};

export function stepTests(onBoth: OnBoth): void {
  for (const [name, end] of Object.entries(endings)) {
    onBoth(`an open step turns the ${name} into doubt, which its late result ends`, async (s) => {
      const { owner, save, claim } = await begin(s);
      expect(await save(started("a"))).toBe("OK IN_PROGRESS");
      await end(s, owner);
      const doubt = await claim();
      expect([doubt.decision, summaryOfSteps(doubt.steps)]).toEqual([Decision.IN_DOUBT, ["a STARTED 1  WORKER"]]);
      expect([await save(started("b")), await save(finished("a"))]).toEqual(["STALE IN_DOUBT", "OK IN_PROGRESS"]);
      expect(summaryOfSteps((await claim({ attemptId: attemptUuid(3) })).steps)).toEqual(["a FINISHED 1 1 WORKER"]);
      expect(await save(finished("b"))).toBe("STALE IN_PROGRESS");
    });
  }

  onBoth("a delayed or resent report undoes no later one", async (s) => {
    const { event, save } = await begin(s);
    const replies = [];
    for (const report of [noEffect("a"), started("a"), started("a", 2), started("a", 2), noEffect("a")]) replies.push(await save(report));
    expect(replies.map((reply) => reply?.split(" ")[0])).toEqual(["OK", "STALE", "OK", "OK", "OK"]);
    await save(finished("b"));
    await save(finished("b", "2"));
    expect(await save(finished("c"), started("b"))).toBe("STALE IN_PROGRESS");
    expect(summaryOfSteps((await s.rpc.lookup(event)).record?.steps)).toEqual(["a STARTED 2  WORKER", "b FINISHED 0 1 WORKER"]);
  });

  onBoth("a recovery must cover every open step, and cannot complete the event", async (s) => {
    const { owner, save, claim } = await begin(s);
    await save(started("a"), started("b"));
    await s.rpc.release(owner);
    for (const more of [{}, { recoveredSteps: [finished("a")] }, { recoveredSteps: [finished("c")] }, { record: doneCompletion }]) {
      expect((await claim({ recoverFence: owner.fence, ...more })).decision).toBe(Decision.IN_DOUBT);
    }
    const { steps } = await claim({ recoverFence: owner.fence, recoveredSteps: [finished("a"), noEffect("b"), finished("c")] });
    expect(summaryOfSteps(steps)).toEqual(["a FINISHED 1 1 LOOKUP", "b NO_EFFECT 1  LOOKUP"]);
  });

  onBoth("an operator's retry closes the open steps", async (s) => {
    const { event, save, claim } = await begin(s, "plain", claimWithShortLease);
    await save(finished("a"), started("b"));
    await s.expireShortLease();
    await s.resolveRetry(event.consumer, event.eventId);
    expect(summaryOfSteps((await claim()).steps)).toEqual(["a FINISHED 0 1 WORKER", "b NO_EFFECT 1  OPERATOR"]);
  });

  onBoth("steps share the result limit, are at most 100, and lose their results on completion", async (s) => {
    const { event, owner, save } = await begin(s, "short");
    const stored = async () => summaryOfSteps((await s.rpc.lookup(event)).record?.steps).slice(0, 3).map((t) => t.split(" ")[3]);
    await save(finished("a", "123456"), finished("b", "12345"), finished("c", "1234"));
    expect(await stored()).toEqual(["123456", "omitted", "1234"]);
    expect(await save(...Array.from({ length: 98 }, (_, i) => finished(String(i))))).toBe("items[0].steps");
    await s.rpc.complete({ ...owner, completion: doneCompletion });
    expect([await stored(), await save(finished("d"))]).toEqual([["", "", ""], "STALE COMPLETED"]);
  });
}
