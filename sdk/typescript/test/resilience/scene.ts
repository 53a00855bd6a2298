/** One scenario's fixture: a server whose clock stands still, a consumer of its own, and a count of effects. */

import { expect } from "vitest";
import type { Claim, ClaimOptions, Client, Completion, Decision, ProtectedGrant, Result, WarifuEvent } from "../../src/index.js";
import { textOf, WarifuError } from "../../src/index.js";
import type { ConsumerPolicy, MemoryServer } from "../../src/testing.js";
import { createMemoryServer } from "../../src/testing.js";

/** The server's default. */
export const leaseMs = 30_000;

/** The claim of one decision. */
type Of<D extends Decision> = Extract<Claim, { readonly decision: D }>;

export class Scene {
  readonly server: MemoryServer = createMemoryServer();
  readonly client: Client = this.server.client();
  /** How many handlers of `do` ran. */
  effects = 0;

  /** A handler that does nothing else. */
  readonly count = (): void => {
    this.effects++;
  };

  constructor(readonly consumer: string) {}

  event(id: string): WarifuEvent {
    return { consumer: this.consumer, id };
  }

  policy(policy: ConsumerPolicy): void {
    this.server.consumer(this.consumer, policy);
  }

  /** Demands the decision. */
  async claim<D extends Decision>(id: string, want: D, options?: ClaimOptions): Promise<Of<D>> {
    const got = await this.client.claim(this.event(id), options);
    expect([id, got.decision]).toEqual([id, want]);
    return got as Of<D>; // it was just looked at
  }

  async granted(id: string, options?: ClaimOptions): Promise<ProtectedGrant> {
    return (await this.claim(id, "GRANTED", options)).grant;
  }

  /** What a duplicate is given. */
  async stored(id: string): Promise<string> {
    return textOf((await this.claim(id, "DUPLICATE")).stored);
  }

  async done(id: string, body: string): Promise<ProtectedGrant> {
    const grant = await this.granted(id);
    await this.client.complete(grant, { body });
    return grant;
  }

  /** Runs a handler that counts itself, and throws what it is told to. */
  do(id: string, fault?: Error, options?: ClaimOptions): Promise<Result> {
    return this.client.do(this.event(id), (): Completion => {
      this.count();
      if (fault instanceof Error) throw fault;
      return { body: "done" };
    }, options);
  }
}

/** A text that has this in it, as the field of a batch's item has its name. */
export function like(text: string): string {
  const matcher: unknown = expect.stringContaining(text);
  return matcher as string; // it stands for one
}

/** Demands a `WarifuError` with these facts. */
export async function refused(call: Promise<unknown>, facts: Partial<WarifuError>): Promise<void> {
  const error = await call.then(() => "no error", (e: unknown) => e);
  expect(error).toBeInstanceOf(WarifuError);
  expect(error).toMatchObject(facts);
}
