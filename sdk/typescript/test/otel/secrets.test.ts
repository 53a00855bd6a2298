/** Spans must not leak data from callers, handlers or servers. They hold only consumer names and the SDK's fixed strings. */

import { Code, ConnectError } from "@connectrpc/connect";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { ErrorInfoSchema, Reason } from "../../src/gen/warifu/v1/error_pb.js";
import { type Client, type Completion, type Handler, type ProtectedGrant, reject, retryable } from "../../src/index.js";
import { runTimersUntil } from "../client/harness.js";
import { Harness, installContextManager } from "./harness.js";

const canary = "CANARY";
/** An attempt ID and a digest, which must not appear either. */
const attemptId = "7d444840-9dc0-4bdf-8b72-1f0a3b6f1d11";
const digest = "deadbeef";

let removeContextManager: () => void;
beforeEach(() => {
  vi.useFakeTimers();
  removeContextManager = installContextManager();
});
afterEach(() => {
  removeContextManager();
  vi.useRealTimers();
});

const errorInfo = { reason: Reason.STORE_UNAVAILABLE, field: canary, limit: canary, requestId: canary };
const info = { desc: ErrorInfoSchema, value: errorInfo };
const faults: readonly (readonly [string, Error | undefined])[] = [
  ["none", undefined],
  ["a server error", new ConnectError(canary, Code.Unavailable, undefined, [info])],
  [
    "an unknown reason from a newer server",
    new ConnectError(canary, Code.Internal, undefined, [{ ...info, value: { ...errorInfo, reason: 999 } }]),
  ],
  ["a proxy error", new ConnectError(canary, Code.Unknown)],
  ["a plain Error", Object.assign(new Error(canary), { code: canary, reason: canary })],
];

test.each(faults.flatMap(([name, fault]) => [false, true].map((items) => [name, items, fault] as const)))(
  "spans contain no secrets after the fault %s (item errors: %s)",
  async (_, items, fault) => {
    const harness = new Harness({ retry: { tries: 1 }, closeTimeoutMs: 1 });
    harness.before = () => {
      if (fault !== undefined) throw fault;
    };
    if (items) harness.edit = failEveryItem;
    await makeEveryCall(harness.client);
    await runTimersUntil(harness.client.close().catch(() => undefined));
    expect(harness.spans.length).toBeGreaterThan(10);
    for (const span of harness.spans) {
      // Check everything that an exporter sees, except the resource and scope.
      const { name, attributes, status, events, links } = span;
      const text = JSON.stringify([name, attributes, status, events, links, span.spanContext().traceState?.serialize()]);
      for (const secret of [canary, attemptId.slice(0, 8), digest]) expect(text).not.toContain(secret);
      expect(Object.keys(attributes).filter((key) => !allowedAttributes.has(key))).toEqual([]);
      expect(span.ended).toBe(true);
    }
  },
);

const allowedAttributes = new Set([
  "warifu.consumer", "warifu.decision", "warifu.accepted", "warifu.local", "warifu.applied", "warifu.replayed",
  "warifu.unprotected", "warifu.items", "warifu.not_applied", "error.type",
]);

function failEveryItem(reply: unknown): void {
  if (typeof reply !== "object" || reply === null || !("results" in reply) || !Array.isArray(reply.results)) return;
  const value = { code: canary, message: canary, info: undefined };
  reply.results = reply.results.map(() => ({ result: { case: "error", value } }));
}

/** Makes every kind of call, with the canary in every input except the consumer name. */
async function makeEveryCall(client: Client): Promise<void> {
  const digests = [{ scheme: canary, value: new TextEncoder().encode(digest) }];
  const event = { consumer: "billing", id: canary, digests };
  const done: Completion = { body: canary, contentType: canary, metadata: { canary } };
  const grant: ProtectedGrant = {
    unprotected: false, consumer: "billing", eventId: canary, attemptId: canary, fence: 1n,
    attempt: 1, takeover: "NONE", leaseUntilMs: Infinity, recorded: false,
  };
  const throwing = (error: unknown): Handler => () => {
    throw error;
  };
  const error = new Error(canary);
  const handlers: Handler[] = [() => done, throwing(error), throwing(reject(done)), throwing(retryable(error))];
  const calls: (() => Promise<unknown>)[] = [
    () => client.claim(event, { attemptId }),
    () => client.claim(event, { waitMs: 1 }),
    () => client.record(event, done),
    () => client.complete(grant, done),
    () => client.complete({ unprotected: true, consumer: "billing", eventId: canary, attemptId: canary }, done),
    () => client.extend(grant),
    () => client.release(grant),
    () => client.lookup("billing", canary),
    () => client.policy("billing"),
    ...handlers.map((handler, i) => () => client.do({ ...event, id: canary + String(i) }, handler)),
  ];
  for (const call of calls) await runTimersUntil(call().catch(() => undefined));
}
