import { expect } from "vitest";
import { type Client, type Grant, isRetryable, retryable, step } from "../../src/index.js";

/** Delivers 12 events with 100 steps twice. Their results exceed what a batch response holds. Returns the number of effects. */
export async function replayManySteps(newClient: () => Client): Promise<number> {
  let effects = 0;
  const values = Array.from({ length: 100 }, (_, i) => String(i).padStart(4).repeat(500));
  const run = (grant: Grant, value: string, i: number) => step(grant, `item/${i}`, () => (effects++, value), { hold: i % 2 > 0 });
  for (const fails of [true, false]) {
    await using client = newClient();
    const handler = async (grant: Grant) => {
      expect(await Promise.all(values.map((value, i) => run(grant, value, i)))).toEqual(values);
      await expect(run(grant, "", 100)).rejects.toMatchObject({ cause: { kind: "INVALID" } });
      if (fails) throw retryable("failed");
    };
    const deliver = (id: number) => client.do({ consumer: "many", id: String(id) }, handler).then(
      ({ decision }) => decision,
      (error: unknown) => (isRetryable(error) && error instanceof Error ? error.cause : error),
    );
    const outcomes = await Promise.all(Array.from({ length: 12 }, (_, id) => deliver(id)));
    expect(new Set(outcomes)).toEqual(new Set([fails ? "failed" : "GRANTED"]));
  }
  return effects;
}
