/** The worker name, trace ID and description that each claim carries. */

import { expect, test } from "vitest";
import { idempotent } from "../../src/fetch.js";
import type { BatchClaimRequest } from "../../src/gen/warifu/v1/claim_pb.js";
import { type ClientOptions, type Description, createClient } from "../../src/index.js";
import { tracing } from "../../src/otel.js";
import { createMemoryServer } from "../../src/testing.js";
import { Harness, event } from "./harness.js";

const traceId = "0af7651916cd43dd8448eb211c80319c";

/** Creates a client that records the worker name and trace ID of every claim, by batch. */
function recordingClient(options: ClientOptions = {}) {
  const { transport, apiKey } = createMemoryServer();
  const batches: (readonly [worker: string, traceId: string])[][] = [];
  const client = createClient({
    ...options,
    apiKey,
    transport: {
      ...transport,
      unary: (method, signal, timeoutMs, header, input, values) => {
        if (method.name === "BatchClaim") {
          const { items } = input as unknown as BatchClaimRequest; // cast: the method's input
          batches.push(items.map((item) => [item.historyWorker, item.historyTraceId]));
        }
        return transport.unary(method, signal, timeoutMs, header, input, values);
      },
    },
  });
  return { client, batches };
}

test("claims in one batch keep their own traces", async () => {
  const harness = new Harness();
  const { client, batches } = recordingClient({
    worker: "pod-é", tracing: tracing({ tracerProvider: harness.provider }), batching: { senders: 1 },
  });
  await Promise.all([client.claim(event("a")), client.claim(event("b")), client.claim(event("c")), client.claim(event("d"), { traceId })]);
  await client.close();
  const traces = harness.spansNamed("warifu claim").map((span) => span.spanContext().traceId);
  expect(batches.length).toBeLessThan(4);
  expect(batches.flat()).toEqual([...traces.slice(0, 3), traceId].map((id) => ["pod-é", id]));
});

// Columns: the description that is sent, and the one that is stored. 85 euro signs take 255 bytes.
test.each([
  [{ operation: "POST /pay" }, { operation: "POST /pay", reference: "" }],
  [{ operation: "\ud800", reference: "€".repeat(8 << 20) }, { operation: "\ufffd", reference: "€".repeat(85) }],
  [{ operation: {}, reference: 17 }, { operation: "", reference: "17" }],
  [null, undefined],
])("description %# is repaired, and never fails the claim", async (description, want) => {
  const { client } = recordingClient();
  const described = { ...event("a"), description: description as Description }; // cast: as from an untyped caller
  expect((await client.claim(described)).decision).toBe("GRANTED");
  expect((await client.lookup(described.consumer, "a")).description).toEqual(want);
  await client.close();
});

test("an invalid trace ID is rejected before it is sent", async () => {
  const { client, batches } = recordingClient();
  await expect(client.claim(event("a"), { traceId: "abc" })).rejects.toMatchObject({ kind: "INVALID", field: "history_trace_id" });
  await client.close();
  expect(batches).toEqual([]);
});

test.each([
  [`00-${traceId}-b7ad6b7169203331-01`, traceId],
  [`01-${traceId}-b7ad6b7169203331-00-more`, traceId],
  [`00-${"0".repeat(32)}-b7ad6b7169203331-01`, ""],
  ["garbage", ""],
])("the middleware passes on the ID in traceparent %s", async (traceparent, want) => {
  const { client, batches } = recordingClient();
  const handler = idempotent({ backend: client, consumer: "orders", principal: () => "acme" }, () => new Response("done"));
  const response = await handler(new Request("http://service/orders", { method: "POST", headers: { "Idempotency-Key": "k", traceparent } }));
  await client.close();
  expect([response.status, batches]).toEqual([200, [[["", want]]]]);
});

test.each(["é".repeat(64) + "x", "a\0", "\ud800"])("the worker name %j is rejected", (worker) => {
  expect(() => recordingClient({ worker })).toThrow(TypeError);
});

test("a worker name may have 128 bytes", async () => {
  const { client } = recordingClient({ worker: "é".repeat(64) });
  expect((await client.claim(event("a"))).decision).toBe("GRANTED");
  await client.close();
});
