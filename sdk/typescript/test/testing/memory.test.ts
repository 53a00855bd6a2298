/** What can go wrong between a program and the server in memory. */

import "./clock.js";
import { createHash } from "node:crypto";
import { Code, ConnectError } from "@connectrpc/connect";
import { afterEach, describe, expect, it, vi } from "vitest";
import { Decision, OnUnavailable, State, Status } from "../../src/gen/warifu/v1/claim_pb.js";
import { sha256Hex } from "../../src/encoding/sha256.js";
import { createMemoryServer } from "../../src/testing.js";
import { waitUntil } from "../time.js";
import { rawClientOver } from "./raw.js";
import { done, id, own, other, seconds } from "./scene.js";

const event = { consumer: "c", eventId: "e" };

function scene() {
  const server = createMemoryServer();
  return { server, rpc: rawClientOver(server.transport, server.apiKey) };
}

async function codeOf(call: Promise<unknown>): Promise<string> {
  return call.then(() => "ok", (error: unknown) => Code[ConnectError.from(error).code]);
}

afterEach(() => { vi.useRealTimers(); });

describe("faults", () => {
  it("lose replies of what was applied", async () => {
    const { server, rpc } = scene();
    const fault = server.loseReplies(1, "complete");
    const { grant } = await rpc.claim({ ...event, attemptId: own });
    const complete = { ...event, attemptId: own, fence: grant?.fence ?? 0n, completion: done };
    expect(await codeOf(rpc.complete(complete))).toBe("Unavailable");
    expect([server.lookup("c", "e").state, fault.hits]).toEqual(["COMPLETED", 1]);
    expect((await rpc.complete(complete)).status).toBe(Status.OK);
    expect([fault.hits, server.requests("complete"), server.requests("claim"), server.requests()]).toEqual([1, 2, 1, 3]);
  });

  it("keep requests from a server that nobody reaches, as long as they last", async () => {
    const { server, rpc } = scene();
    server.unavailable(2);
    const error = await rpc.claim({ ...event, attemptId: own }).catch((e: unknown) => ConnectError.from(e));
    expect(error instanceof ConnectError ? [error.code, error.cause] : error).toEqual([
      Code.Unavailable, expect.objectContaining({ code: "ECONNREFUSED" }),
    ]);
    expect(server.lookup("c", "e").state).toBe("ABSENT");
    await rpc.getPolicy({ consumer: "c" }); // which clients ask for on their own: not among a bounded number
    expect(await codeOf(rpc.claim({ ...event, attemptId: own }))).toBe("Unavailable");
    expect(await codeOf(rpc.claim({ ...event, attemptId: own }))).toBe("ok");
    const down = server.unavailable(0);
    for (const call of [rpc.claim({ ...event, attemptId: own }), rpc.getPolicy({ consumer: "c" })]) expect(await codeOf(call)).toBe("Unavailable");
    expect(await codeOf(rpc.lookup(event))).toBe("Unavailable");
    down.end();
    expect([await codeOf(rpc.lookup(event)), down.hits]).toEqual(["ok", 3]);
  });

  it("of one link spare the others, and those of the server spare none", async () => {
    const { server, rpc } = scene();
    const link = server.newLink();
    const cut = rawClientOver(link.transport, link.apiKey);
    link.unavailable(0);
    expect([await codeOf(cut.lookup(event)), await codeOf(rpc.lookup(event))]).toEqual(["Unavailable", "ok"]);
    link.heal();
    server.unavailable(0);
    expect([await codeOf(cut.lookup(event)), await codeOf(rpc.lookup(event))]).toEqual(["Unavailable", "Unavailable"]);
    server.heal();
    expect([await codeOf(cut.lookup(event)), link.requests(), server.requests()]).toEqual(["ok", 3, 4]);
  });

  it("hold replies back by the client's time, or until it gives up", async () => {
    const { server, rpc } = scene();
    vi.useFakeTimers();
    server.slow(2, 60_000, "claim");
    let answered = 0;
    const claim = rpc.claim({ ...event, attemptId: own }).then(() => answered++);
    const late = codeOf(rpc.claim({ ...event, attemptId: own }, { timeoutMs: 1000 }));
    await vi.advanceTimersByTimeAsync(59_999);
    expect([answered, await late, server.lookup("c", "e").state]).toEqual([0, "DeadlineExceeded", "IN_PROGRESS"]);
    await vi.advanceTimersByTimeAsync(1);
    expect(answered).toBe(1);
    await claim;
    const month = 30 * 86_400_000; // longer than a timer can be
    const slow = server.slow(1, month);
    const held = rpc.claim({ ...event, attemptId: own }).then(() => answered++);
    await vi.advanceTimersByTimeAsync(month - 1);
    expect([answered, slow.hits]).toEqual([1, 1]);
    await vi.advanceTimersByTimeAsync(1);
    await held;
    expect(answered).toBe(2);
    server.slow(1, 60_000);
    const controller = new AbortController();
    const gone = codeOf(rpc.claim({ ...event, attemptId: own }, { signal: controller.signal }));
    controller.abort();
    expect(await gone).toBe("Canceled");
  });

  it("answer at once, without another turn of the event loop, so that fake timers are in control", async () => {
    const { rpc } = scene();
    vi.useFakeTimers();
    let decision = Decision.UNSPECIFIED;
    void rpc.claim({ ...event, attemptId: own, record: done }).then((r) => { decision = r.decision; });
    await vi.advanceTimersByTimeAsync(0);
    expect(decision).toBe(Decision.GRANTED);
  });
});

describe("an outage of the store", () => {
  it("is answered as each consumer's policy says, and changes nothing", async () => {
    const { server, rpc } = scene();
    server.consumer("open", { onUnavailable: "FAIL_OPEN" });
    const { grant } = await rpc.claim({ ...event, attemptId: own });
    const outage = server.storeOutage();
    const open = { consumer: "open", eventId: "e", attemptId: own };
    expect((await rpc.claim(open)).decision).toBe(Decision.UNPROTECTED);
    const closed = { ...open, onUnavailable: OnUnavailable.FAIL_CLOSED };
    const { results } = await rpc.batchClaim({ items: [open, { ...event, attemptId: other }, closed] });
    expect(results.map(({ result: r }) => (r.case === "claim" ? r.value.decision : r.value?.info?.retryAfter?.nanos))).toEqual([
      Decision.UNPROTECTED, 500_000_000, 500_000_000,
    ]);
    const complete = { ...event, attemptId: own, fence: grant?.fence ?? 0n, completion: done };
    const calls = [rpc.claim({ ...event, attemptId: other }), rpc.complete(complete), rpc.release(complete), rpc.lookup(event)];
    for (const call of calls) expect(await codeOf(call)).toBe("Unavailable");
    expect(await codeOf(rpc.getPolicy({ consumer: "c" }))).toBe("ok");
    outage.end();
    outage.end();
    expect([outage.hits, server.lookup("open", "e").state]).toEqual([8, "ABSENT"]);
    expect((await rpc.complete(complete)).state).toBe(State.COMPLETED);
    server.storeOutage();
    server.heal();
    expect(await codeOf(rpc.lookup(event))).toBe("ok");
  });
});

describe("restart and crash", () => {
  it("keep what was acknowledged, and answer who waits, or not", async () => {
    const { server, rpc } = scene();
    const { grant } = await rpc.claim({ ...event, attemptId: own });
    const waiting = rpc.claim({ ...event, attemptId: other, wait: seconds(20) });
    await waitUntil(() => server.waiting === 1);
    server.restart();
    expect((await waiting).decision).toBe(Decision.IN_PROGRESS);
    const lost = codeOf(rpc.claim({ ...event, attemptId: other, wait: seconds(20) }));
    await waitUntil(() => server.waiting === 1);
    server.crash();
    expect(await lost).toBe("Unavailable");
    expect((await rpc.claim({ ...event, attemptId: own })).grant?.fence).toBe(grant?.fence);
  });
});

describe("who waits", () => {
  it("is granted at the end of the lease, when the clock comes there", async () => {
    const { server, rpc } = scene();
    await rpc.claim({ ...event, attemptId: own });
    const waiting = rpc.claim({ ...event, attemptId: other, wait: seconds(20) });
    await waitUntil(() => server.waiting === 1);
    server.clock.advance(29_999);
    server.clock.advance(1);
    const { grant } = await waiting;
    expect([grant?.attempt, grant?.waited?.seconds, grant?.leaseRemaining?.seconds]).toEqual([2, 30n, 30n]);
  });

  it("is answered when its time is over, by fake timers too, and by a clock that runs", async () => {
    vi.useFakeTimers();
    const { server, rpc } = scene();
    server.clock.run();
    await rpc.claim({ ...event, attemptId: own, lease: seconds(5) });
    const decisions: Decision[] = [];
    for (const [n, wait] of [[2, 3], [3, 20]] as const) {
      void rpc.claim({ ...event, attemptId: id(n), wait: seconds(wait) }).then((r) => decisions.push(r.decision));
    }
    await vi.advanceTimersByTimeAsync(2999);
    expect(decisions).toEqual([]);
    await vi.advanceTimersByTimeAsync(1);
    expect(decisions).toEqual([Decision.IN_PROGRESS]);
    await vi.advanceTimersByTimeAsync(2300);
    expect(decisions).toEqual([Decision.IN_PROGRESS, Decision.GRANTED]);
  });

  it("is granted nothing once it is gone", async () => {
    const { server, rpc } = scene();
    await rpc.claim({ ...event, attemptId: own });
    const controller = new AbortController();
    const gone = codeOf(rpc.claim({ ...event, attemptId: other, wait: seconds(20) }, { signal: controller.signal }));
    await waitUntil(() => server.waiting === 1);
    controller.abort();
    expect([await gone, server.waiting]).toEqual(["Canceled", 0]);
    server.resolveRetry("c", "e");
    await rpc.lookup(event); // a call later, whoever was still there would have been granted
    expect(server.lookup("c", "e").state).toBe("RELEASED");
  });
});

describe("operators", () => {
  it("meet what the lease monitor has written", async () => {
    const { server, rpc } = scene();
    server.consumer("c", { attemptsMax: 1 });
    await rpc.claim({ ...event, attemptId: own });
    expect(() => { server.resolveDone("c", "e"); }).toThrow("cannot resolve e of c: not allowed in state IN_PROGRESS");
    server.clock.advance(30_000);
    expect([server.lookup("c", "e").state, server.lookup("c", "e").attempt]).toEqual(["IN_DOUBT", 1]);
    server.resolveDone("c", "e", { body: "x", metadata: { b: "2", a: "1" }, outcome: "REJECTED" });
    server.resolveDone("c", "e", { body: "x", metadata: { a: "1", b: "2" }, outcome: "REJECTED" });
    expect(server.lookup("c", "e").stored).toMatchObject({ outcome: "REJECTED", metadata: { a: "1", b: "2" }, omitted: "NONE" });
    server.forget("c", "e");
    expect(server.lookup("c", "e").state).toBe("FORGOTTEN");
    expect(() => { server.resolveRetry("c", "nothing"); }).toThrow("state ABSENT");
    expect(server.requests("lookup")).toBe(0);
  });

  it("are not needed for a wrong key, which is refused", async () => {
    const { server } = scene();
    expect(await codeOf(rawClientOver(server.transport, "wf_test_wrong").lookup(event))).toBe("Unauthenticated");
  });
});

it("hashes as SHA-256 does", () => {
  for (const length of [0, 1, 3, 55, 56, 63, 64, 65, 119, 120, 1000]) {
    const data = Uint8Array.from({ length }, (_, i) => (i * 31 + length) & 0xff);
    expect(sha256Hex(data)).toBe(createHash("sha256").update(data).digest("hex"));
  }
});

it("serves the client itself", async () => {
  const { server } = scene();
  await using client = server.client();
  const run = () => client.do({ consumer: "c", id: "e" }, () => ({ body: "shipped" }));
  const first = await run();
  const second = await run();
  expect([first.decision, second.decision]).toEqual(["GRANTED", "DUPLICATE"]);
});

it("finishes granted work after its policy is tightened", async () => {
  const { server, rpc } = scene();
  const request = { ...event, attemptId: own, lease: seconds(30) };
  const fence = (await rpc.claim(request)).grant?.fence ?? 0n;
  server.consumer("c", { leaseMaxMs: 10_000, resultBytesMax: 1 });
  expect((await rpc.claim(request)).grant?.fence).toBe(fence);
  expect(await codeOf(rpc.claim({ ...request, attemptId: other }))).toBe("InvalidArgument");
  server.clock.advance(25_000);
  const { results } = await rpc.extend({ items: [{ ...request, fence }] });
  expect(results[0]?.result.value).toMatchObject({ leaseRemaining: { seconds: 10n } });
  expect((await rpc.complete({ ...event, attemptId: own, fence, completion: done })).status).toBe(Status.OK);
});

it("does not fail open for a long poll that saw a lease", async () => {
  const { server, rpc } = scene();
  server.consumer("c", { onUnavailable: "FAIL_OPEN" });
  await rpc.claim({ ...event, attemptId: own });
  const poll = codeOf(rpc.claim({ ...event, attemptId: other, wait: seconds(30) }));
  await waitUntil(() => server.waiting === 1);
  server.storeOutage();
  server.clock.advance(30_000);
  expect(await poll).toBe("ResourceExhausted");
});
