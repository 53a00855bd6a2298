/** Claims that recover an event in doubt. */

import { createHash } from "node:crypto";
import { expect } from "vitest";
import { Decision, Status, Takeover } from "../../src/gen/warifu/v1/claim_pb.js";
import { type OnBoth, brief, done, granted, id, other, own, seconds } from "./scene.js";

export function theRecoveries(onBoth: OnBoth): void {
  onBoth("a lookup vouches for one attempt", async (s) => {
    const event = { consumer: "hold", eventId: `${s.prefix}recovered` };
    const fence = await brief(s, event);
    await s.pass();
    expect((await s.rpc.claim({ ...event, attemptId: other })).doubt).toMatchObject({ fence, attempt: 1 });
    const resent = await s.rpc.claim({ ...event, attemptId: own, recoverFence: fence });
    expect([resent.decision, resent.doubt]).toEqual([Decision.IN_DOUBT, undefined]);
    const second = await granted(s, { ...event, attemptId: other, recoverFence: fence, lease: seconds(1) });
    expect(second.takeover).toBe(Takeover.LEASE_LAPSED);
    expect((await s.rpc.release({ ...event, attemptId: own, fence })).status).toBe(Status.STALE);
    await s.pass();
    const stale = await s.rpc.claim({ ...event, attemptId: id(3), recoverFence: fence });
    expect(stale.doubt).toMatchObject({ fence: second.fence, attempt: 2 });
  });

  for (const consumer of ["hold", "capped"]) {
    onBoth(`the consumer loop's bookkeeping never goes into doubt: ${consumer}`, async (s) => {
      const hash = createHash("sha256").update(s.prefix).digest("hex");
      const events = [`crash/${hash}`, `retry/${hash}/1`, `other/${hash}`].map((name) => ({ consumer, eventId: `warifu/${name}` }));
      for (const event of events) await brief(s, event);
      await s.pass();
      const replies = await Promise.all(events.map((event) => s.rpc.claim({ ...event, attemptId: other })));
      expect(replies.map((reply) => reply.decision)).toEqual([Decision.GRANTED, Decision.GRANTED, Decision.IN_DOUBT]);
    });
  }

  onBoth("the attempt cap stops a run but not a result", async (s) => {
    const event = { consumer: "capped", eventId: `${s.prefix}recovered` };
    const request = { ...event, attemptId: other, recoverFence: await brief(s, event) };
    await s.pass();
    expect((await s.rpc.claim(request)).decision).toBe(Decision.IN_DOUBT);
    expect((await granted(s, { ...request, record: done })).recorded).toBe(true);
  });
}
