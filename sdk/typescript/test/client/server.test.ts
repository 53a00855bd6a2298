/** The client against the real server. */

import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from "vitest";
import type { Client, Handler, ProtectedGrant, WarifuEvent } from "../../src/index.js";
import { createClient, disposition, isRetryable, reject, retryable, textOf, WarifuError } from "../../src/index.js";
import { doJSON } from "../../src/json.js";
import { http2Transport } from "../../src/node/http2.js";
import type { DevServer } from "../../src/testing/dev.js";
import { startDev } from "../../src/testing/dev.js";

let server: DevServer;
let client: Client;

beforeAll(async () => {
  server = await startDev();
  client = createClient({ url: server.url, apiKey: server.apiKey });
});

afterAll(async () => {
  await client.close();
  await server.stop();
});

let events = 0;
function newEvent(): WarifuEvent {
  return { consumer: "inventory", id: `order-${String(++events)}-é🎉` };
}

function errorWith(fields: Partial<WarifuError>): unknown {
  return expect.objectContaining(fields);
}

describe("do", () => {
  test("runs the handler once, and replays its result", async () => {
    const event = newEvent();
    let effects = 0;
    const handler: Handler = (grant) => {
      effects++;
      expect(grant.unprotected).toBe(false);
      return { body: "reserved 3 ✓", contentType: "text/plain", metadata: { shelf: "a" } };
    };
    const first = await client.do(event, handler);
    const again = await client.do(event, handler);
    expect(effects).toBe(1);
    expect(first).toMatchObject({ decision: "GRANTED", accepted: true });
    expect(again).toMatchObject({ decision: "DUPLICATE", accepted: true, local: false, ownAttempt: false });
    for (const result of [first, again]) {
      if (!("stored" in result)) throw new Error(result.decision);
      expect(textOf(result.stored)).toBe("reserved 3 ✓");
      expect(result.stored).toMatchObject({ outcome: "SUCCEEDED", contentType: "text/plain", metadata: { shelf: "a" } });
      expect("expiresAt" in result && result.expiresAt?.getTime()).toBeGreaterThan(Date.now());
    }
  });

  test("a rejection is replayed", async () => {
    const event = newEvent();
    const first = await client.do(event, () => {
      throw reject({ body: "sold out" });
    });
    const again = await client.do(event, () => {
      throw new Error("ran twice");
    });
    expect(first).toMatchObject({ decision: "GRANTED", stored: { outcome: "REJECTED" } });
    expect(again).toMatchObject({ decision: "DUPLICATE", accepted: true, stored: { outcome: "REJECTED" } });
    expect(disposition(again).kind).toBe("ACK");
  });

  test("a retryable error releases the claim immediately", async () => {
    const event = newEvent();
    const fault = new Error("no stock today");
    const thrown = await client.do(event, () => { throw retryable(fault); }).catch((e: unknown) => e);
    expect(thrown).toMatchObject({ cause: fault });
    expect(isRetryable(thrown)).toBe(true);
    const again = await client.claim(event);
    expect(again).toMatchObject({ decision: "GRANTED", grant: { attempt: 2, takeover: "RELEASED" } });
  });

  test("any other error keeps the lease, so a redelivery is IN_PROGRESS", async () => {
    const event = newEvent();
    const fault = new Error("broken half-way");
    await expect(client.do(event, () => { throw fault; })).rejects.toBe(fault);
    const again = await client.do(event, () => undefined);
    expect(again.decision).toBe("IN_PROGRESS");
    expect(disposition(again)).toMatchObject({ kind: "NACK" });
  });

  test("a lease is kept while the handler runs", async () => {
    // The client's time is simulated and stands still during requests, so no extension can be late.
    vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout", "Date", "performance"] });
    onTestFinished(() => { vi.useRealTimers(); });
    const requests: Promise<unknown>[] = [];
    const buffered = async (...request: Parameters<typeof fetch>): Promise<Response> => {
      const response = await fetch(...request);
      return new Response(await response.arrayBuffer(), response);
    };
    await using worker = createClient({
      url: server.url,
      apiKey: server.apiKey,
      tryTimeoutMs: Infinity,
      fetch: (...request) => {
        const response = buffered(...request);
        requests.push(response.catch((error: unknown) => {
          if (!request[1]?.signal?.aborted) throw error; // a hedge cancels only the request that loses
        }));
        return response;
      },
    });
    const event = newEvent();
    const leaseMs = 120_000;
    const stepMs = 2000;
    const leaseEnd = async (): Promise<number> => Number((await worker.lookup(event.consumer, event.id)).leaseUntil);
    const result = await worker.do(event, async (_, signal) => {
      const firstEnd = await leaseEnd();
      for (let elapsedMs = 0; elapsedMs <= leaseMs; elapsedMs += stepMs) {
        await vi.advanceTimersByTimeAsync(stepMs);
        await Promise.all(requests);
      }
      expect(signal.aborted).toBe(false);
      expect(await leaseEnd()).toBeGreaterThan(firstEnd);
    }, { leaseMs });
    expect(result).toMatchObject({ decision: "GRANTED", accepted: true });
  });
});

test("doJSON gives the value to every caller", async () => {
  const event = newEvent();
  const first = await doJSON(client, event, () => ({ seat: "12A", price: 9007199254740991 }));
  const again = await doJSON(client, event, (): { seat: string; price: number } => { throw new Error("ran twice"); });
  expect(first).toMatchObject({ is: "VALUE", value: { seat: "12A", price: 9007199254740991 } });
  expect(again).toMatchObject({ is: "VALUE", value: { seat: "12A", price: 9007199254740991 }, result: { decision: "DUPLICATE" } });
});

describe("claim", () => {
  test("a grant blocks other attempts, can be extended, and completes idempotently", async () => {
    const event = newEvent();
    const attemptId = crypto.randomUUID();
    const claim = await client.claim(event, { attemptId });
    const grant = grantOf(claim);
    expect(grant).toMatchObject({ attemptId, attempt: 1, takeover: "NONE", recorded: false });
    expect(grant.fence).toBeTypeOf("bigint");
    expect(await client.claim(event)).toMatchObject({ decision: "IN_PROGRESS", accepted: false });
    const longer = await client.extend(grant, { leaseMs: 60_000 });
    expect(longer.leaseUntilMs).toBeGreaterThan(grant.leaseUntilMs);
    await client.complete(grant, { body: new Uint8Array([0, 255]) });
    await client.complete(grant, { body: new Uint8Array([0, 255]) });
    await expect(client.complete(grant, { body: "other" })).rejects.toMatchObject({ kind: "RESULT_CONFLICT", state: "COMPLETED", notApplied: true });
    const again = await client.claim(event, { attemptId });
    expect(again).toMatchObject({ decision: "DUPLICATE", ownAttempt: true, stored: { body: new Uint8Array([0, 255]) } });
    expect(await client.lookup(event.consumer, event.id)).toMatchObject({ state: "COMPLETED", fence: grant.fence });
  });

  test("fences grow, and the old attempt is stale", async () => {
    const event = newEvent();
    const first = grantOf(await client.claim(event));
    await client.release(first);
    const second = grantOf(await client.claim(event));
    expect(second.fence > first.fence).toBe(true);
    await expect(client.complete(first)).rejects.toBeInstanceOf(WarifuError);
    await client.complete(second);
  });

  test("other content is a mismatch", async () => {
    const event = newEvent();
    const digests = (n: number): WarifuEvent => ({ ...event, digests: [{ scheme: "raw/v1", value: new Uint8Array([n]) }] });
    await client.do(digests(1), () => undefined);
    expect(await client.claim(digests(2))).toMatchObject({ decision: "MISMATCH", accepted: false });
    expect(await client.claim(digests(1))).toMatchObject({ decision: "DUPLICATE" });
  });

  test("a 400-day-old event is TOO_OLD", async () => {
    const claim = await client.claim({ ...newEvent(), time: new Date(Date.now() - 400 * 86_400_000) });
    expect(claim).toMatchObject({ decision: "TOO_OLD", accepted: false });
  });

  test("record claims and completes in one call", async () => {
    const event = newEvent();
    const claim = await client.record(event, { body: "x" });
    expect(claim).toMatchObject({ decision: "GRANTED", accepted: true, grant: { recorded: true, leaseUntilMs: 0 } });
    expect(await client.record(event, { body: "y" })).toMatchObject({ decision: "DUPLICATE", stored: { outcome: "SUCCEEDED" } });
  });

  test("hold keeps the lease until it is disposed of", async () => {
    const event = newEvent();
    const claim = await client.claim(event, { leaseMs: 600_000 });
    {
      await using lease = client.hold(grantOf(claim), { leaseMs: 600_000 });
      expect(lease.alive).toBe(true);
      await lease.complete({ body: "done" });
    }
    expect(await client.claim(event)).toMatchObject({ decision: "DUPLICATE" });
  });

  test("waits for another attempt to end", async () => {
    const event = newEvent();
    const grant = grantOf(await client.claim(event));
    const waiting = client.claim(event, { waitMs: 20_000 });
    await client.complete(grant, { body: "there" });
    expect(await waiting).toMatchObject({ decision: "DUPLICATE" });
  });

  test("a body over the limit is omitted as TOO_LARGE", async () => {
    const event = newEvent();
    const body = new Uint8Array(300 << 10);
    const first = await client.do(event, () => ({ body }));
    expect(first).toMatchObject({ decision: "GRANTED", stored: { omitted: "TOO_LARGE" } });
    expect(await client.claim(event)).toMatchObject({ decision: "DUPLICATE", stored: { omitted: "TOO_LARGE" } });
  });

  test("a thousand concurrent claims are all granted and completed", async () => {
    const all = Array.from({ length: 1000 }, newEvent);
    const claims = await Promise.all(all.map((event) => client.claim(event)));
    expect(claims.every((a) => a.decision === "GRANTED")).toBe(true);
    await Promise.all(claims.map((a) => client.complete(grantOf(a))));
  });
});

test("cleartext HTTP/2 works, and reconnects after a server restart", async () => {
  const transport = http2Transport({ url: server.url });
  const other = createClient({ transport, apiKey: server.apiKey });
  const event = newEvent();
  await other.do(event, () => ({ body: "by HTTP/2" }));
  expect(await client.claim(event)).toMatchObject({ decision: "DUPLICATE" });
  await server.restart();
  expect(await other.claim(event)).toMatchObject({ decision: "DUPLICATE" });
  await other.close();
});

describe("errors", () => {
  test("a wrong key is UNAUTHENTICATED", async () => {
    const unauthorized = createClient({ url: server.url, apiKey: "wk_wrong" });
    await expect(unauthorized.claim(newEvent())).rejects.toEqual(errorWith({ kind: "UNAUTHENTICATED", notApplied: true }));
    await unauthorized.close();
  });

  test("a field over its limit is INVALID", async () => {
    await expect(client.claim({ consumer: "inventory", id: "x".repeat(513) })).rejects.toEqual(
      errorWith({ kind: "INVALID", reason: "INVALID_FIELD", field: "items[0].event_id" }),
    );
  });

  test("a lone surrogate is not sent", async () => {
    await expect(client.claim({ consumer: "inventory", id: "\ud800" })).rejects.toEqual(
      errorWith({ kind: "INVALID", field: "event_id", limit: "valid UTF-8" }),
    );
  });

  test("an unreachable server is UNAVAILABLE, and fails closed", async () => {
    const unreachable = createClient({ url: "http://127.0.0.1:9999", apiKey: "x", retry: { tries: 1 } });
    await expect(unreachable.claim(newEvent())).rejects.toEqual(
      errorWith({ kind: "UNAVAILABLE", notApplied: true, onUnavailable: "FAIL_CLOSED" }),
    );
    await unreachable.close();
  });

  test("a closed client is CLOSED", async () => {
    const closed = createClient({ url: server.url, apiKey: server.apiKey });
    await closed.close();
    await expect(closed.claim(newEvent())).rejects.toEqual(errorWith({ kind: "CLOSED", notApplied: true }));
  });
});

function grantOf(claim: Awaited<ReturnType<Client["claim"]>>): ProtectedGrant {
  if (claim.decision !== "GRANTED") throw new Error(claim.decision);
  return claim.grant;
}
