/** The handler that the tests of steps in `do` share. It needs fake timers. */

import { expect, vi } from "vitest";
import { type ClaimOptions, type Client, type Grant, type Handler, step } from "../../src/index.js";
import { type ConsumerPolicy, createMemoryServer } from "../../src/testing.js";
import { advanceSeconds } from "../consumer/setup.js";

export const order = { consumer: "checkout", id: "order" };
export const all = ["reserve", "charge", "mail"];
export const fail = (error: Error) => () => Promise.reject(error);

/** Runs the clock until the work ends, and returns its value or its error. */
export async function settle(work: Promise<unknown>): Promise<unknown> {
  const ended = vi.fn();
  const outcome = work.catch((error: unknown) => error).finally(ended);
  for (await advanceSeconds(0); ended.mock.calls.length === 0;) await advanceSeconds(0.25);
  return outcome;
}

/** An order whose handler reserves stock, charges a card in a held step, and sends a mail. */
export function checkout(policy: ConsumerPolicy = {}) {
  const server = createMemoryServer();
  server.clock.run();
  server.consumer(order.consumer, policy);
  const effects: string[] = [];
  /** Each runs once, before its step's effect. */
  const during = new Map<string, () => unknown>();
  const run = async (grant: Grant, name: string) => {
    const value = await step(grant, name, async () => {
      const before = during.get(name);
      during.delete(name);
      await before?.();
      effects.push(name);
      return { id: name };
    }, { hold: name === "charge" });
    expect(value).toEqual({ id: name });
  };
  const handle: Handler = async (grant) => {
    for (const name of all) await run(grant, name);
  };
  const deliver = async (client: Client, outcome: object, expected: string[], options?: ClaimOptions, handler = handle) => {
    const got = await settle(client.do(order, handler, options));
    expect({ got, effects }).toMatchObject({ got: outcome, effects: expected });
    return got;
  };
  return { server, effects, during, run, deliver };
}

export const granted = { decision: "GRANTED" };
export const notSaved = { cause: { kind: "UNAVAILABLE", op: "step", cause: { op: "save" } } };
