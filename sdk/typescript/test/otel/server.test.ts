/** Checks the trace headers that the client sends to a real server. */

import { expect, test } from "vitest";
import { createClient } from "../../src/index.js";
import { tracing } from "../../src/otel.js";
import { startDev } from "../../src/testing/dev.js";
import { Harness, event, idOf } from "./harness.js";

test("each request carries its own span's traceparent, and GetPolicy carries none", async () => {
  const harness = new Harness();
  await using server = await startDev();
  const traceparents = new Map<string, string | null>();
  await using client = createClient({
    url: server.url,
    apiKey: server.apiKey,
    tracing: tracing({ tracerProvider: harness.provider }),
    fetch: (input, init) => {
      const request = new Request(input, init);
      traceparents.set(request.url.split("/").at(-1)!, request.headers.get("traceparent"));
      return fetch(request);
    },
  });
  const result = await client.do(event("e"), () => undefined);
  await client.lookup("billing", "e");
  expect(result.decision).toBe("GRANTED");
  const header = (name: string): string => {
    const span = harness.onlySpan(name);
    return `00-${span.spanContext().traceId}-${idOf(span)}-01`;
  };
  expect(Object.fromEntries(traceparents)).toEqual({
    BatchClaim: header("warifu send claim"),
    BatchComplete: header("warifu send complete"),
    Lookup: header("warifu lookup"),
    GetPolicy: null,
  });
});
