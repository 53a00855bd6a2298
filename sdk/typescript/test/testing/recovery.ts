/** Claims that recover an event in doubt. */

import { createHash } from "node:crypto";
import { expect } from "vitest";
import { Decision, Status, Takeover } from "../../src/gen/warifu/v1/claim_pb.js";
import {
  type OnBoth, claimWithShortLease, doneCompletion, expectGrant, attemptUuid, otherAttemptId, ownAttemptId, seconds,
} from "./fixtures.js";

export function recoveryTests(onBoth: OnBoth): void {
  onBoth("a recovery lookup is valid only for the attempt that it checked", async (s) => {
    const event = { consumer: "hold", eventId: `${s.prefix}recovered` };
    const fence = await claimWithShortLease(s, event);
    await s.expireShortLease();
    expect((await s.rpc.claim({ ...event, attemptId: otherAttemptId })).doubt).toMatchObject({ fence, attempt: 1 });
    const resent = await s.rpc.claim({ ...event, attemptId: ownAttemptId, recoverFence: fence });
    expect([resent.decision, resent.doubt]).toEqual([Decision.IN_DOUBT, undefined]);
    const second = await expectGrant(s, { ...event, attemptId: otherAttemptId, recoverFence: fence, lease: seconds(1) });
    expect(second.takeover).toBe(Takeover.LEASE_LAPSED);
    expect((await s.rpc.release({ ...event, attemptId: ownAttemptId, fence })).status).toBe(Status.STALE);
    await s.expireShortLease();
    const stale = await s.rpc.claim({ ...event, attemptId: attemptUuid(3), recoverFence: fence });
    expect(stale.doubt).toMatchObject({ fence: second.fence, attempt: 2 });
  });

  for (const consumer of ["hold", "capped"]) {
    onBoth(`the consumer loop's bookkeeping never goes into doubt: ${consumer}`, async (s) => {
      const hash = createHash("sha256").update(s.prefix).digest("hex");
      const names = [`crash/${hash}`, `retry/${hash}/1`, `reuse/${hash.slice(0, 32)}`, `other/${hash}`];
      const events = names.map((name) => ({ consumer, eventId: `warifu/${name}` }));
      for (const event of events) await claimWithShortLease(s, event);
      await s.expireShortLease();
      const replies = await Promise.all(events.map((event) => s.rpc.claim({ ...event, attemptId: otherAttemptId })));
      const { GRANTED, IN_DOUBT } = Decision;
      expect(replies.map((reply) => reply.decision)).toEqual([GRANTED, GRANTED, GRANTED, IN_DOUBT]);
    });
  }

  onBoth("only the election of the consumer loop has no limit on its hold", async (s) => {
    const hash = createHash("sha256").update(s.prefix).digest("hex");
    const leaseAfterExtending = async (name: string): Promise<bigint | undefined> => {
      const owner = { consumer: "brief", eventId: `warifu/crash/${hash}/${name}`, attemptId: ownAttemptId };
      const { fence } = await expectGrant(s, owner);
      await s.expireShortLease();
      const { results: [item] } = await s.rpc.extend({ items: [{ ...owner, fence }] });
      return item?.result.case === "extend" ? item.result.value.leaseRemaining?.seconds : undefined;
    };
    expect(await leaseAfterExtending("active")).toBe(600n);
    expect(await leaseAfterExtending("keyed")).toBeLessThan(600n);
  });

  onBoth("the attempt cap stops a run but not a result", async (s) => {
    const event = { consumer: "capped", eventId: `${s.prefix}recovered` };
    const request = { ...event, attemptId: otherAttemptId, recoverFence: await claimWithShortLease(s, event) };
    await s.expireShortLease();
    expect((await s.rpc.claim(request)).decision).toBe(Decision.IN_DOUBT);
    expect((await expectGrant(s, { ...request, record: doneCompletion })).recorded).toBe(true);
  });
}
