/** One scenario's fixture: a memory server with a frozen clock, a dedicated consumer and a count of handler runs. */

import { expect } from "vitest";
import type { Claim, ClaimOptions, Client, Completion, Decision, ProtectedGrant, Result, WarifuEvent } from "../../src/index.js";
import { textOf, WarifuError } from "../../src/index.js";
import type { ConsumerPolicy, MemoryServer } from "../../src/testing.js";
import { createMemoryServer } from "../../src/testing.js";

/** The server's default. */
export const leaseMs = 30_000;

/** The claim of one decision. */
type ClaimWith<D extends Decision> = Extract<Claim, { readonly decision: D }>;

export class Fixture {
  readonly server: MemoryServer = createMemoryServer();
  readonly client: Client = this.server.client();
  /** How many handlers of `do` ran. */
  effects = 0;

  /** A handler that only counts its run. */
  readonly countEffect = (): void => {
    this.effects++;
  };

  constructor(readonly consumer: string) {}

  event(id: string): WarifuEvent {
    return { consumer: this.consumer, id };
  }

  policy(policy: ConsumerPolicy): void {
    this.server.consumer(this.consumer, policy);
  }

  /** Claims the event and asserts the decision. */
  async claim<D extends Decision>(id: string, want: D, options?: ClaimOptions): Promise<ClaimWith<D>> {
    const got = await this.client.claim(this.event(id), options);
    expect([id, got.decision]).toEqual([id, want]);
    return got as ClaimWith<D>; // checked above
  }

  async expectGrant(id: string, options?: ClaimOptions): Promise<ProtectedGrant> {
    return (await this.claim(id, "GRANTED", options)).grant;
  }

  /** Asserts that a claim is a duplicate, and returns the stored body. */
  async replayedBody(id: string): Promise<string> {
    return textOf((await this.claim(id, "DUPLICATE")).stored);
  }

  async claimAndComplete(id: string, body: string): Promise<ProtectedGrant> {
    const grant = await this.expectGrant(id);
    await this.client.complete(grant, { body });
    return grant;
  }

  /** Calls `do` with a handler that counts its run, and then throws `error` if it is given. */
  do(id: string, error?: Error, options?: ClaimOptions): Promise<Result> {
    return this.client.do(this.event(id), (): Completion => {
      this.countEffect();
      if (error instanceof Error) throw error;
      return { body: "done" };
    }, options);
  }
}

/** Matches a string that contains `text`. The field name of a batch item has a prefix. */
export function containing(text: string): string {
  const matcher: unknown = expect.stringContaining(text);
  return matcher as string;
}

/** Asserts that `call` rejects with a `WarifuError` that has these fields. */
export async function expectError(call: Promise<unknown>, fields: Partial<WarifuError>): Promise<void> {
  const error = await call.then(() => "no error", (e: unknown) => e);
  expect(error).toBeInstanceOf(WarifuError);
  expect(error).toMatchObject(fields);
}
