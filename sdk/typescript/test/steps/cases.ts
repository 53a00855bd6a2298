/** Runs the cases of sdk/vectors/steps.json, which that folder's README describes. */

import { expect } from "vitest";
import {
  type ClaimOptions, type Client, type Grant, type StepRecovery, dispositionOf, isRetryable, reject, retryable, step,
} from "../../src/index.js";
import type { ConsumerPolicy } from "../../src/testing.js";
import { loadVectors } from "../vectors.js";

interface StepCase {
  readonly name: string;
  readonly held?: boolean;
  readonly does: string;
  readonly result?: unknown;
  readonly expect: "runs" | "replays" | "invalid" | "no-result";
  readonly value?: unknown;
}

interface AttemptCase {
  readonly lease_expired?: boolean;
  readonly lookups?: Record<string, string>;
  readonly event_lookup?: string;
  readonly decision?: string;
  readonly steps?: readonly StepCase[];
  readonly handler?: string;
  readonly error?: string;
  readonly state: string;
  readonly record: Record<string, string>;
}

const attemptFields = ["lease_expired", "lookups", "event_lookup", "decision", "steps", "handler", "error", "state", "record"];
const stepFields = ["name", "held", "does", "result", "expect", "value"];

export const vectors = loadVectors("steps.json", {
  keys: { consumer: "string", event_id: "string", name: "string", key: "string" },
  cases: { name: "string", hold: "boolean?", result_bytes_max: "number?", attempts: "objects" },
});

export interface Site {
  readonly consumer: string;
  declare(policy: ConsumerPolicy): void | Promise<void>;
  client(): Client;
  expireLease(): void | Promise<void>;
}

export async function runCase({ hold = false, result_bytes_max, attempts }: (typeof vectors.cases)[number], site: Site) {
  await site.declare({ hold, ...(result_bytes_max && { resultBytesMax: result_bytes_max }) });
  for (const attempt of attempts as readonly AttemptCase[]) { // the next line checks the fields
    expect(attemptFields).toEqual(expect.arrayContaining(Object.keys(attempt)));
    if (attempt.lease_expired) await site.expireLease();
    await using client = site.client(); // a new client remembers nothing
    expect(await deliver(client, site.consumer, attempt)).toBe(attempt.decision ?? attempt.error);
    const { state, steps = [] } = await client.lookup(site.consumer, "order");
    expect([state, Object.fromEntries(steps.map((s) => [s.name, s.status]))]).toEqual([attempt.state, attempt.record]);
  }
}

const errors: Record<string, Error> = { "no-effect": retryable("failed"), unknown: new Error("failed"), rejects: reject() };

/** Returns the decision if the handler has not run, and otherwise the kind of error. */
async function deliver(client: Client, consumer: string, attempt: AttemptCase): Promise<string> {
  const seen: Awaited<ReturnType<typeof runStep>>[] = [];
  const handler = async (grant: Grant) => {
    for (const each of attempt.steps ?? []) seen.push(await runStep(grant, each));
    const error = attempt.handler === "passes-error" ? seen.find((s) => s.error)?.error : errors[attempt.handler ?? ""];
    if (error) throw error;
  };
  const outcome = await client.do({ consumer, id: "order" }, handler, optionsOf(attempt)).then(
    (result) => (result.decision !== "GRANTED" ? result.decision : result.stored.outcome === "REJECTED" ? "rejected" : "none"),
    (error: unknown) => (isRetryable(error) ? "no-effect" : dispositionOf(error).kind === "PARK" ? "in-doubt" : "unknown"),
  );
  expect(seen).toMatchObject((attempt.steps ?? []).map(expected));
  return outcome;
}

async function runStep(grant: Grant, each: StepCase): Promise<{ ran: boolean; value?: unknown; error?: Error }> {
  const own = { ran: false };
  const run = () => {
    own.ran = true;
    return errors[each.does] ?? each.result;
  };
  return step(grant, each.name, run, { hold: each.held === true }).then(
    (value) => ({ ...own, value }),
    (error: unknown) => ({ ...own, error: error as Error }), // steps throw only errors here
  );
}

function expected(each: StepCase): object {
  expect(stepFields).toEqual(expect.arrayContaining(Object.keys(each)));
  return {
    runs: each.does === "succeeds" ? { ran: true, value: each.result } : { ran: true, error: errors[each.does] },
    replays: { ran: false, value: each.value },
    invalid: { ran: false, error: { cause: { kind: "INVALID" } } },
    "no-result": { ran: false, error: { cause: { kind: "NO_RESULT" } } },
  }[each.expect];
}

function optionsOf({ lookups = {}, event_lookup }: AttemptCase): ClaimOptions {
  const finds = (answer: string): boolean => {
    if (answer === "fails") throw new Error("the provider is down");
    return answer === "found";
  };
  const stepRecovery = Object.entries(lookups).map(([name, answer]): [string, StepRecovery] =>
    [name, { delayMs: 0, lookup: () => (finds(answer) ? { found: true, value: "looked up" } : { found: false }) }]);
  const recovery = event_lookup === undefined ? undefined : { delayMs: 0, lookup: () => ({ found: finds(event_lookup) }) };
  return { stepRecovery: Object.fromEntries(stepRecovery), recovery };
}
