/** Tests the memory server, the test double that the SDK ships: fault injection, long polls and operator actions. */

import "./clock.js";
import { createHash } from "node:crypto";
import { Code, ConnectError } from "@connectrpc/connect";
import { afterEach, describe, expect, it, vi } from "vitest";
import { Decision, OnUnavailable, State, Status } from "../../src/gen/warifu/v1/claim_pb.js";
import { sha256Hex } from "../../src/encoding/sha256.js";
import { createMemoryServer } from "../../src/testing.js";
import { waitUntil } from "../time.js";
import { rawClientOver } from "./raw.js";
import { doneCompletion, attemptUuid, ownAttemptId, otherAttemptId, seconds } from "./fixtures.js";

const event = { consumer: "c", eventId: "e" };

function setup() {
  const server = createMemoryServer();
  return { server, rpc: rawClientOver(server.transport, server.apiKey) };
}

async function codeOf(call: Promise<unknown>): Promise<string> {
  return call.then(() => "ok", (error: unknown) => Code[ConnectError.from(error).code]);
}

afterEach(() => { vi.useRealTimers(); });

describe("fault injection", () => {
  it("loseReplies applies the request and drops its response", async () => {
    const { server, rpc } = setup();
    // A fault takes the number of requests to affect, and optionally one method. `hits` counts the affected requests.
    const fault = server.loseReplies(1, "complete");
    const { grant } = await rpc.claim({ ...event, attemptId: ownAttemptId });
    const complete = { ...event, attemptId: ownAttemptId, fence: grant?.fence ?? 0n, completion: doneCompletion };
    expect(await codeOf(rpc.complete(complete))).toBe("Unavailable");
    expect([server.lookup("c", "e").state, fault.hits]).toEqual(["COMPLETED", 1]);
    expect((await rpc.complete(complete)).status).toBe(Status.OK);
    expect([fault.hits, server.requests("complete"), server.requests("claim"), server.requests()]).toEqual([1, 2, 1, 3]);
  });

  it.each(["save", "release"] as const)("a fault on %s affects a save", async (call) => {
    const { server, rpc } = setup();
    const fault = server.loseReplies(1, call);
    const { grant } = await rpc.claim({ ...event, attemptId: ownAttemptId });
    const items = [{ ...event, attemptId: ownAttemptId, fence: grant?.fence ?? 0n, failure: { release: true } }];
    expect(await codeOf(rpc.save({ items }))).toBe("Unavailable");
    expect([server.lookup("c", "e").state, fault.hits, server.requests("save"), server.requests()]).toEqual(["RELEASED", 1, 1, 2]);
  });

  it("unavailable refuses the next n requests, or all of them if n is 0", async () => {
    const { server, rpc } = setup();
    server.unavailable(2);
    const error = await rpc.claim({ ...event, attemptId: ownAttemptId }).catch((e: unknown) => ConnectError.from(e));
    expect(error instanceof ConnectError ? [error.code, error.cause] : error).toEqual([
      Code.Unavailable, expect.objectContaining({ code: "ECONNREFUSED" }),
    ]);
    expect(server.lookup("c", "e").state).toBe("ABSENT");
    await rpc.getPolicy({ consumer: "c" }); // clients fetch policies in the background, so this does not count toward n
    expect(await codeOf(rpc.claim({ ...event, attemptId: ownAttemptId }))).toBe("Unavailable");
    expect(await codeOf(rpc.claim({ ...event, attemptId: ownAttemptId }))).toBe("ok");
    const down = server.unavailable(0);
    for (const call of [
      rpc.claim({ ...event, attemptId: ownAttemptId }), rpc.getPolicy({ consumer: "c" }),
    ]) expect(await codeOf(call)).toBe("Unavailable");
    expect(await codeOf(rpc.lookup(event))).toBe("Unavailable");
    down.end();
    expect([await codeOf(rpc.lookup(event)), down.hits]).toEqual(["ok", 3]);
  });

  // A link is one client's network path to the server.
  it("a link's fault affects only that link, and a server's fault affects every link", async () => {
    const { server, rpc } = setup();
    const link = server.newLink();
    const cut = rawClientOver(link.transport, link.apiKey);
    link.unavailable(0);
    expect([await codeOf(cut.lookup(event)), await codeOf(rpc.lookup(event))]).toEqual(["Unavailable", "ok"]);
    link.heal();
    server.unavailable(0);
    expect([await codeOf(cut.lookup(event)), await codeOf(rpc.lookup(event))]).toEqual(["Unavailable", "Unavailable"]);
    server.heal();
    // The link carried three lookups. The server saw two of them, and the two that `rpc` sent.
    expect([await codeOf(cut.lookup(event)), link.requests(), server.requests()]).toEqual(["ok", 3, 4]);
  });

  it("slow delays responses on the client's timers, until the caller times out or aborts", async () => {
    const { server, rpc } = setup();
    vi.useFakeTimers();
    server.slow(2, 60_000, "claim");
    let responses = 0;
    const claim = rpc.claim({ ...event, attemptId: ownAttemptId }).then(() => responses++);
    const late = codeOf(rpc.claim({ ...event, attemptId: ownAttemptId }, { timeoutMs: 1000 }));
    await vi.advanceTimersByTimeAsync(59_999);
    expect([responses, await late, server.lookup("c", "e").state]).toEqual([0, "DeadlineExceeded", "IN_PROGRESS"]);
    await vi.advanceTimersByTimeAsync(1);
    expect(responses).toBe(1);
    await claim;
    const month = 30 * 86_400_000; // longer than setTimeout's maximum delay
    const slow = server.slow(1, month);
    const held = rpc.claim({ ...event, attemptId: ownAttemptId }).then(() => responses++);
    await vi.advanceTimersByTimeAsync(month - 1);
    expect([responses, slow.hits]).toEqual([1, 1]);
    await vi.advanceTimersByTimeAsync(1);
    await held;
    expect(responses).toBe(2);
    server.slow(1, 60_000);
    const controller = new AbortController();
    const aborted = codeOf(rpc.claim({ ...event, attemptId: ownAttemptId }, { signal: controller.signal }));
    controller.abort();
    expect(await aborted).toBe("Canceled");
  });

  it("without a fault, a call resolves without waiting for real I/O or timers", async () => {
    const { rpc } = setup();
    vi.useFakeTimers();
    let decision = Decision.UNSPECIFIED;
    void rpc.claim({ ...event, attemptId: ownAttemptId, record: doneCompletion }).then((r) => { decision = r.decision; });
    await vi.advanceTimersByTimeAsync(0);
    expect(decision).toBe(Decision.GRANTED);
  });
});

describe("a store outage", () => {
  it("fails open or closed by each consumer's policy, and writes nothing", async () => {
    const { server, rpc } = setup();
    server.consumer("open", { onUnavailable: "FAIL_OPEN" });
    const { grant } = await rpc.claim({ ...event, attemptId: ownAttemptId });
    const outage = server.storeOutage();
    const open = { consumer: "open", eventId: "e", attemptId: ownAttemptId };
    expect((await rpc.claim(open)).decision).toBe(Decision.UNPROTECTED);
    const closed = { ...open, onUnavailable: OnUnavailable.FAIL_CLOSED };
    const { results } = await rpc.batchClaim({ items: [open, { ...event, attemptId: otherAttemptId }, closed] });
    // The two items that fail closed get an error with a retry delay of 500 ms.
    expect(results.map(({ result: r }) => (r.case === "claim" ? r.value.decision : r.value?.info?.retryAfter?.nanos))).toEqual([
      Decision.UNPROTECTED, 500_000_000, 500_000_000,
    ]);
    const complete = { ...event, attemptId: ownAttemptId, fence: grant?.fence ?? 0n, completion: doneCompletion };
    const calls = [
      rpc.claim({ ...event, attemptId: otherAttemptId }), rpc.complete(complete), rpc.release(complete), rpc.lookup(event),
    ];
    for (const call of calls) expect(await codeOf(call)).toBe("Unavailable");
    expect(await codeOf(rpc.getPolicy({ consumer: "c" }))).toBe("ok");
    outage.end();
    outage.end();
    // The outage hit one claim, three batch items and the four calls above.
    expect([outage.hits, server.lookup("open", "e").state]).toEqual([8, "ABSENT"]);
    expect((await rpc.complete(complete)).state).toBe(State.COMPLETED);
    server.storeOutage();
    server.heal();
    expect(await codeOf(rpc.lookup(event))).toBe("ok");
  });
});

describe("restart and crash", () => {
  it("keep grants; a waiting claim gets IN_PROGRESS on restart and an error on crash", async () => {
    const { server, rpc } = setup();
    const { grant } = await rpc.claim({ ...event, attemptId: ownAttemptId });
    const waiting = rpc.claim({ ...event, attemptId: otherAttemptId, wait: seconds(20) });
    await waitUntil(() => server.waiting === 1);
    server.restart();
    expect((await waiting).decision).toBe(Decision.IN_PROGRESS);
    const lost = codeOf(rpc.claim({ ...event, attemptId: otherAttemptId, wait: seconds(20) }));
    await waitUntil(() => server.waiting === 1);
    server.crash();
    expect(await lost).toBe("Unavailable");
    expect((await rpc.claim({ ...event, attemptId: ownAttemptId })).grant?.fence).toBe(grant?.fence);
  });
});

describe("a waiting claim", () => {
  it("is granted when the clock reaches the holder's lease expiry", async () => {
    const { server, rpc } = setup();
    await rpc.claim({ ...event, attemptId: ownAttemptId });
    const waiting = rpc.claim({ ...event, attemptId: otherAttemptId, wait: seconds(20) });
    await waitUntil(() => server.waiting === 1);
    server.clock.advance(29_999);
    server.clock.advance(1);
    const { grant } = await waiting;
    // The second attempt waited 30 s, and got a full lease of 30 s.
    expect([grant?.attempt, grant?.waited?.seconds, grant?.leaseRemaining?.seconds]).toEqual([2, 30n, 30n]);
  });

  it("returns at its wait limit or at lease expiry, under fake timers and a running clock", async () => {
    vi.useFakeTimers();
    const { server, rpc } = setup();
    server.clock.run();
    await rpc.claim({ ...event, attemptId: ownAttemptId, lease: seconds(5) });
    const decisions: Decision[] = [];
    // Attempt 2 waits for 3 s, and attempt 3 for 20 s.
    for (const [n, wait] of [[2, 3], [3, 20]] as const) {
      void rpc.claim({ ...event, attemptId: attemptUuid(n), wait: seconds(wait) }).then((r) => decisions.push(r.decision));
    }
    await vi.advanceTimersByTimeAsync(2999);
    expect(decisions).toEqual([]);
    await vi.advanceTimersByTimeAsync(1);
    expect(decisions).toEqual([Decision.IN_PROGRESS]);
    // The lease expires at 5 s, and a waiting claim is rechecked every 250 ms.
    await vi.advanceTimersByTimeAsync(2300);
    expect(decisions).toEqual([Decision.IN_PROGRESS, Decision.GRANTED]);
  });

  it("is not granted after its caller aborts", async () => {
    const { server, rpc } = setup();
    await rpc.claim({ ...event, attemptId: ownAttemptId });
    const controller = new AbortController();
    const aborted = codeOf(rpc.claim({ ...event, attemptId: otherAttemptId, wait: seconds(20) }, { signal: controller.signal }));
    await waitUntil(() => server.waiting === 1);
    controller.abort();
    expect([await aborted, server.waiting]).toEqual(["Canceled", 0]);
    server.resolveRetry("c", "e");
    await rpc.lookup(event); // a remaining waiter would have been granted by the end of this call
    expect(server.lookup("c", "e").state).toBe("RELEASED");
  });
});

describe("operator actions", () => {
  it("resolve an event only once it is in doubt, and can then forget it", async () => {
    const { server, rpc } = setup();
    server.consumer("c", { attemptsMax: 1 });
    await rpc.claim({ ...event, attemptId: ownAttemptId });
    expect(() => { server.resolveDone("c", "e"); }).toThrow("cannot resolve e of c: not allowed in state IN_PROGRESS");
    // The lease of the only allowed attempt expires. The event's outcome is then unknown, which is called in doubt.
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

  it("a wrong API key is rejected as Unauthenticated", async () => {
    const { server } = setup();
    expect(await codeOf(rawClientOver(server.transport, "wf_test_wrong").lookup(event))).toBe("Unauthenticated");
  });
});

it("sha256Hex matches Node's SHA-256 around block boundaries", () => {
  for (const length of [0, 1, 3, 55, 56, 63, 64, 65, 119, 120, 1000]) {
    const data = Uint8Array.from({ length }, (_, i) => (i * 31 + length) & 0xff);
    expect(sha256Hex(data)).toBe(createHash("sha256").update(data).digest("hex"));
  }
});

it("server.client() returns a working SDK client", async () => {
  const { server } = setup();
  await using client = server.client();
  const run = () => client.do({ consumer: "c", id: "e" }, () => ({ body: "shipped" }));
  const first = await run();
  const second = await run();
  expect([first.decision, second.decision]).toEqual(["GRANTED", "DUPLICATE"]);
});

it("finishes granted work after its policy is tightened", async () => {
  const { server, rpc } = setup();
  const request = { ...event, attemptId: ownAttemptId, lease: seconds(30) };
  const fence = (await rpc.claim(request)).grant?.fence ?? 0n;
  server.consumer("c", { leaseMaxMs: 10_000, resultBytesMax: 1 });
  expect((await rpc.claim(request)).grant?.fence).toBe(fence);
  expect(await codeOf(rpc.claim({ ...request, attemptId: otherAttemptId }))).toBe("InvalidArgument");
  server.clock.advance(25_000);
  const { results } = await rpc.extend({ items: [{ ...request, fence }] });
  expect(results[0]?.result.value).toMatchObject({ leaseRemaining: { seconds: 10n } });
  expect((await rpc.complete({ ...event, attemptId: ownAttemptId, fence, completion: doneCompletion })).status).toBe(Status.OK);
});

// The waiting claim knows that another attempt held the event, so it gets an error instead of UNPROTECTED.
it("does not fail open for a long poll that saw a lease", async () => {
  const { server, rpc } = setup();
  server.consumer("c", { onUnavailable: "FAIL_OPEN" });
  await rpc.claim({ ...event, attemptId: ownAttemptId });
  const poll = codeOf(rpc.claim({ ...event, attemptId: otherAttemptId, wait: seconds(30) }));
  await waitUntil(() => server.waiting === 1);
  server.storeOutage();
  server.clock.advance(30_000);
  expect(await poll).toBe("ResourceExhausted");
});
