/** Two workers that take the same commands: one in Go, and one in TypeScript. */

import { Buffer } from "node:buffer";
import { spawn } from "node:child_process";
import { once } from "node:events";
import process from "node:process";
import { createInterface } from "node:readline";
import * as digest from "../../src/digest/index.js";
import { createClient, reject, WarifuError } from "../../src/index.js";
import type { Claim, Client, Completion, EventRecord, Grant, Result, Stored, WarifuEvent } from "../../src/index.js";
import { doJSON, type Rejection } from "../../src/json.js";
import type { DevServer } from "../../src/testing/dev.js";
import { programOf } from "../programs.js";

/** One call. sdk/vectors/testclient documents the fields. */
export interface Command {
  readonly op: "claim" | "record" | "complete" | "release" | "do" | "do_json" | "lookup";
  readonly consumer: string;
  readonly parts: readonly string[];
  readonly content?: string;
  readonly versions?: readonly number[];
  readonly time_ms?: number;
  readonly grant?: string;
  readonly outcome?: "SUCCEEDED" | "REJECTED";
  /** In base64. */
  readonly body?: string;
  readonly content_type?: string;
  readonly metadata?: Readonly<Record<string, string>>;
  readonly value?: Readonly<Record<string, unknown>>;
  readonly sold_out?: string;
}

/** The result of a command. */
export type CommandResult = Readonly<Record<string, unknown>>;

export interface Worker extends AsyncDisposable {
  send(command: Command): Promise<CommandResult>;
}

/** Starts the worker in Go. */
export function goWorker(server: DevServer): Worker {
  const child = spawn(programOf("testclient"), [], {
    env: { ...process.env, WARIFU_URL: server.url, WARIFU_API_KEY: server.apiKey },
    stdio: ["pipe", "pipe", "inherit"],
  });
  const ended = once(child, "exit");
  const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
  return {
    async send(command) {
      child.stdin.write(JSON.stringify(command) + "\n");
      const line = await lines.next();
      if (line.done === true) throw new Error("the worker in Go ended");
      return JSON.parse(line.value) as CommandResult; // tests compare it field by field
    },
    async [Symbol.asyncDispose]() {
      child.stdin.end();
      await ended;
      if (child.exitCode !== 0) throw new Error(`the worker in Go ended with ${String(child.exitCode)}`);
    },
  };
}

/** A worker in this process. */
export function tsWorker(server: DevServer): Worker {
  const client = createClient({ url: server.url, apiKey: server.apiKey });
  const grants = new Map<string, Grant>();
  return {
    send: async (command) => execute(client, grants, command).catch(ofError),
    [Symbol.asyncDispose]: () => client.close(),
  };
}

// Version 2 excludes /sent_at from the digest.
const schemes = new Map([
  [1, digest.createScheme({ schema: "order", version: 1 })],
  [2, digest.createScheme({ schema: "order", version: 2, exclude: ["/sent_at"] })],
]);

async function eventOf(c: Command): Promise<WarifuEvent> {
  const of = (c.versions ?? []).map((v) => schemes.get(v)).filter((s) => s !== undefined);
  return {
    consumer: c.consumer,
    id: digest.key(...c.parts),
    ...(c.time_ms !== undefined && { time: new Date(c.time_ms) }),
    ...(of.length > 0 && { digests: await digest.createSet(...of).json(c.content ?? "") }),
  };
}

function completionOf(c: Command): Completion {
  return {
    ...(c.outcome !== undefined && { outcome: c.outcome }),
    ...(c.body !== undefined && { body: new Uint8Array(Buffer.from(c.body, "base64")) }),
    ...(c.content_type !== undefined && { contentType: c.content_type }),
    ...(c.metadata !== undefined && { metadata: c.metadata }),
  };
}

async function execute(client: Client, grants: Map<string, Grant>, c: Command): Promise<CommandResult> {
  const event = await eventOf(c);
  const grant = (): Grant => {
    const held = grants.get(c.grant ?? "");
    if (held === undefined) throw new Error(`no grant ${String(c.grant)}`);
    return held;
  };
  switch (c.op) {
    case "claim": {
      const claim = await client.claim(event);
      if (claim.decision === "GRANTED") grants.set(c.grant ?? "", claim.grant);
      return ofClaim(claim);
    }
    case "record":
      return ofClaim(await client.record(event, completionOf(c)));
    case "complete":
      await client.complete(grant(), completionOf(c));
      return {};
    case "release":
      await client.release(grant());
      return {};
    case "do":
      return runDo(client, event, c);
    case "do_json":
      return runJSON(client, event, c);
    case "lookup":
      return ofRecord(await client.lookup(event.consumer, event.id));
  }
}

async function runDo(client: Client, event: WarifuEvent, c: Command): Promise<CommandResult> {
  let ran = false;
  const result = await client.do(event, () => {
    ran = true;
    if (c.outcome === "REJECTED") throw reject(completionOf(c));
    return completionOf(c);
  });
  return { ran, ...ofResult(result) };
}

function ofResult(result: Result): CommandResult {
  if (!("stored" in result)) return { decision: result.decision };
  return { accepted: result.accepted, stored: ofStored(result.stored) };
}

class SoldOutError extends Error {
  constructor(readonly item: string) {
    super(`${item} is sold out`);
  }
}

const soldOut: Rejection<SoldOutError> = {
  name: "sold-out",
  is: (error) => error instanceof SoldOutError,
  encode: (error) => ({ item: error.item }),
  decode: (value) => {
    if (typeof value !== "object" || value === null || !("item" in value)) throw new Error("no item");
    return new SoldOutError(String(value.item));
  },
};

async function runJSON(client: Client, event: WarifuEvent, c: Command): Promise<CommandResult> {
  let ran = false;
  const done = await doJSON(
    client,
    event,
    () => {
      ran = true;
      if (c.sold_out !== undefined) throw new SoldOutError(c.sold_out);
      return c.value;
    },
    { rejections: [soldOut] },
  );
  switch (done.is) {
    case "VALUE":
      return { ran, accepted: done.result.accepted, value: done.value };
    case "REJECTED":
      return { ran, accepted: done.result.accepted, sold_out: done.rejection?.item };
    case "NO_RESULT":
      return { ran, no_result: done.why };
    case "REFUSED":
      return { ran, decision: done.result.decision };
  }
}

function ofClaim(c: Claim): CommandResult {
  const a = { decision: c.decision, accepted: c.accepted, local: c.local };
  switch (c.decision) {
    case "GRANTED": {
      const { fence, attempt, takeover, recorded } = c.grant;
      return { ...a, fence: String(fence), attempt, takeover, recorded };
    }
    case "DUPLICATE":
      return { ...a, own_attempt: c.ownAttempt, stored: ofStored(c.stored), expires_at_ms: ofTime(c.expiresAt) };
    case "IN_PROGRESS":
    case "IN_DOUBT":
      return { ...a, retry_after: c.retryAfterMs > 0 };
    default:
      return a;
  }
}

function ofStored(s: Stored): CommandResult {
  return {
    outcome: s.outcome, body: Buffer.from(s.body).toString("base64"), content_type: s.contentType, metadata: s.metadata,
    omitted: s.omitted, completed_at_ms: ofTime(s.completedAt),
  };
}

function ofRecord(r: EventRecord): CommandResult {
  return {
    state: r.state, attempt_id: r.attemptId, attempt: r.attempt, fence: String(r.fence), takeover: r.takeover,
    schemes: r.digestSchemes, hold: r.hold, claimed_at_ms: ofTime(r.claimedAt), granted_at_ms: ofTime(r.grantedAt),
    lease_until_ms: ofTime(r.leaseUntil), expires_at_ms: ofTime(r.expiresAt), event_time_ms: ofTime(r.eventTime),
    ...(r.stored !== undefined && { stored: ofStored(r.stored) }),
  };
}

function ofTime(time: Date | undefined): number | null {
  return time === undefined ? null : time.getTime();
}

function ofError(e: unknown): CommandResult {
  if (!(e instanceof WarifuError)) return { error: e instanceof Error ? e.message : String(e) };
  return {
    error: e.kind, message: e.message.replace(/; request \S+$/, ""), code: e.code, reason: e.reason,
    field: e.field, limit: e.limit, state: e.state, not_applied: e.notApplied,
  };
}
