/** Runs sdk/vectors/refusals.json: every SDK rejects bad input with the same error fields and message. */

import { readFileSync } from "node:fs";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import type { ClaimOptions, Client, Completion, Digest, ProtectedGrant } from "../../src/index.js";
import { createClient, WarifuError } from "../../src/index.js";
import { doJSON, type Rejection } from "../../src/json.js";
import type { DevServer } from "../../src/testing/dev.js";
import { startDev } from "../../src/testing/dev.js";
import { vectorsFolder } from "../vectors.js";

interface Refusal {
  readonly name: string;
  readonly call: "claim" | "record" | "complete" | "extend" | "release" | "lookup" | "policy" | "do";
  readonly set: string;
  readonly text?: string;
  readonly times?: number;
  readonly number?: number;
  readonly ill_formed?: boolean;
  readonly kind: string;
  readonly reason?: string;
  readonly field?: string;
  readonly limit?: string;
  readonly state?: string;
  readonly not_applied?: boolean;
  readonly error: string;
}

interface Options {
  readonly name: string;
  readonly options: Readonly<Record<string, string | number>>;
  readonly error: string;
}

// The tests compare each field with the actual error, so a file of another shape fails.
const file = JSON.parse(readFileSync(new URL("refusals.json", vectorsFolder), "utf8")) as {
  readonly format: number;
  readonly refusals: readonly Refusal[];
  readonly options: readonly Options[];
};

const refusalFields = new Set([
  "name", "call", "set", "text", "times", "number", "ill_formed", "kind", "reason", "field", "limit", "state", "not_applied", "error",
]);

test("the vector file has the expected format and no unknown fields", () => {
  expect(file.format).toBe(1);
  expect(file.refusals.length).toBeGreaterThan(100);
  expect(file.refusals.flatMap((vector) => Object.keys(vector).filter((field) => !refusalFields.has(field)))).toEqual([]);
});

let server: DevServer;
let client: Client;
let closed: Client;

beforeAll(async () => {
  server = await startDev();
  client = createClient({ url: server.url, apiKey: server.apiKey });
  closed = createClient({ url: server.url, apiKey: server.apiKey });
  await closed.close();
});

afterAll(async () => {
  await client.close();
  await server.stop();
});

// These run sequentially, because a field's name includes its index in the batch.
describe("invalid calls", () => {
  test.each(file.refusals)("$name", async (vector) => {
    const call = argumentsFor(vector);
    if (vector.set === "released" || vector.set === "completed") await claimAndEnd(call, vector.set);
    const other = vector.set === "api_key" ? createClient({ url: server.url, apiKey: vector.text ?? "" }) : undefined;
    const error = await errorOfCall(vector.call, call, other ?? (vector.set === "closed" ? closed : client));
    await other?.close();
    if (!(error instanceof WarifuError)) throw new Error(`${vector.name}: ${String(error)}`);
    expect({
      kind: error.kind,
      reason: error.reason,
      field: error.field,
      limit: error.limit,
      state: error.state === "UNKNOWN" ? "" : error.state,
      notApplied: error.notApplied,
      error: error.message.split("; request ")[0],
    }).toEqual({
      kind: vector.kind,
      reason: vector.reason ?? "",
      field: vector.field ?? "",
      limit: vector.limit ?? "",
      state: vector.state ?? "",
      notApplied: vector.not_applied ?? false,
      error: vector.error,
    });
    expect(error.requestId !== "").toBe(error.reason !== "");
  });
});

/** The arguments of a call. */
interface Call {
  consumer: string;
  id: string;
  attemptId: string;
  options: ClaimOptions;
  fence: bigint;
  digests: readonly Digest[];
  time: Date | undefined;
  completion: Completion;
  rejections: readonly Rejection<Error>[];
}

const digest: Digest = { scheme: "raw/v1", value: new Uint8Array([1]) };

/** Returns valid arguments, with the one that the vector's `set` names replaced. */
function argumentsFor(vector: Refusal): Call {
  const call: Call = {
    consumer: "inventory",
    id: crypto.randomUUID(),
    attemptId: crypto.randomUUID(),
    options: {},
    fence: 1n,
    digests: [digest],
    time: undefined,
    completion: { body: "done", contentType: "text/plain" },
    rejections: [],
  };
  const text = vector.ill_formed === true ? "a\ud800" : (vector.text ?? "").repeat(vector.times ?? 1);
  const { number = 0, times = 0 } = vector;
  const setters: Readonly<Record<string, () => Partial<Call>>> = {
    api_key: () => ({}),
    closed: () => ({}),
    nothing: () => ({}),
    released: () => ({}),
    completed: () => ({}),
    consumer: () => ({ consumer: text }),
    event_id: () => ({ id: text }),
    attempt_id: () => ({ attemptId: text, options: { attemptId: text } }),
    fence: () => ({ fence: BigInt(number) }),
    digests: () => ({ digests: Array.from({ length: times }, (_, n) => ({ ...digest, scheme: `raw/v${n + 1}` })) }),
    scheme_twice: () => ({ digests: [digest, digest] }),
    digest_scheme: () => ({ digests: [{ ...digest, scheme: text }] }),
    digest_value: () => ({ digests: [{ ...digest, value: new Uint8Array(times) }] }),
    lease_ms: () => ({ options: { leaseMs: number } }),
    wait_ms: () => ({ options: { waitMs: number } }),
    event_time_ms: () => ({ time: new Date(Date.now() + number) }),
    content_type: () => ({ completion: { ...call.completion, contentType: text } }),
    metadata: () => ({
      completion: { ...call.completion, metadata: Object.fromEntries(Array.from({ length: times }, (_, n) => [`name-${n}`, ""])) },
    }),
    metadata_key: () => ({ completion: { ...call.completion, metadata: { [text]: "value" } } }),
    metadata_value: () => ({ completion: { ...call.completion, metadata: { name: text } } }),
    rejections: () => ({ rejections: [rejection(text)] }),
    rejections_twice: () => ({ rejections: [rejection(text), rejection(text)] }),
  };
  const set = setters[vector.set];
  if (set === undefined) throw new Error(`unknown value of set: ${vector.set}`);
  return { ...call, ...set() };
}

function rejection(name: string): Rejection<Error> {
  return {
    name,
    is: (error): error is Error => error instanceof Error,
    encode: (error) => error.message,
    decode: () => new Error(name),
  };
}

function eventOf({ consumer, id, digests, time }: Call) {
  return { consumer, id, digests, ...(time !== undefined && { time }) };
}

/** Claims the event, and then releases or completes the attempt. */
async function claimAndEnd(call: Call, how: "released" | "completed"): Promise<void> {
  const claim = await client.claim(eventOf(call));
  if (claim.decision !== "GRANTED") throw new Error(claim.decision);
  const { attemptId, fence } = claim.grant;
  Object.assign(call, { attemptId, fence, options: { attemptId } });
  await (how === "released" ? client.release(claim.grant) : client.complete(claim.grant, { body: "another" }));
}

/** Makes the call, and returns its error. */
function errorOfCall(call: Refusal["call"], c: Call, caller: Client): Promise<unknown> {
  const event = eventOf(c);
  const { consumer, id: eventId, attemptId, fence, completion, rejections } = c;
  const grant: ProtectedGrant = {
    unprotected: false, consumer, eventId, attemptId, fence, attempt: 1, takeover: "NONE", leaseUntilMs: 0, recorded: false,
  };
  const calls: Readonly<Record<Refusal["call"], () => Promise<unknown>>> = {
    claim: () => caller.claim(event, c.options),
    record: () => caller.record(event, completion, c.options),
    complete: () => caller.complete(grant, completion),
    extend: () => caller.extend(grant, c.options),
    release: () => caller.release(grant),
    lookup: () => caller.lookup(consumer, eventId),
    policy: () => caller.policy(consumer),
    do: () => doJSON(caller, event, () => { throw new Error("the handler ran"); }, { rejections }),
  };
  return calls[call]().catch((error: unknown) => error);
}

/** Maps the file's option names to this SDK's options. */
const optionSetters: Readonly<Record<string, (value: string | number) => object>> = {
  url: (url) => ({ url }),
  api_key: (apiKey) => ({ apiKey }),
  timeout_ms: (tryTimeoutMs) => ({ tryTimeoutMs }),
  tries: (tries) => ({ retry: { tries } }),
  delay_min_ms: (delayMinMs) => ({ retry: { delayMinMs } }),
  delay_max_ms: (delayMaxMs) => ({ retry: { delayMaxMs } }),
  items_max: (itemsMax) => ({ batching: { itemsMax } }),
  senders: (senders) => ({ batching: { senders } }),
  failure_policy: (failurePolicy) => ({ failurePolicy }),
  memory_bytes: (memoryBytes) => ({ memoryBytes }),
  close_timeout_ms: (closeTimeoutMs) => ({ closeTimeoutMs }),
  hedging_ms: (hedgingMs) => ({ hedgingMs }),
};

test.each(file.options)("options: $name", ({ options, error }) => {
  const given: { retry?: object; batching?: object } = {};
  for (const [name, value] of Object.entries(options)) {
    const one: typeof given = optionSetters[name]!(value);
    const retry = one.retry && { retry: { ...given.retry, ...one.retry } };
    const batching = one.batching && { batching: { ...given.batching, ...one.batching } };
    Object.assign(given, one, retry, batching);
  }
  expect(() => createClient(given)).toThrow(new TypeError(error));
});
