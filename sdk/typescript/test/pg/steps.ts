/** An inbox transaction as a step. */

import { expect, it } from "vitest";
import { type Grant, step } from "../../src/index.js";
import { createMemoryServer } from "../../src/testing.js";
import { type OpenShop, bodyOf, deliver } from "./shop.js";

export function stepTests(open: OpenShop): void {
  it("replays its result when the step runs again", async () => {
    const [shop, server] = [await open(), createMemoryServer()];
    await using client = server.client();
    const bodies: (string | undefined)[] = [];
    const handler = async (grant: Grant) => {
      const body = await step(grant, "reserve", async ({ key }) => {
        bodies.push(bodyOf(await deliver(shop.pool, key, -3)));
        if (bodies.length === 1) throw new Error("the worker died after the commit");
        return bodies.at(-1);
      });
      return { body: String(body) };
    };
    await expect(client.do({ consumer: "checkout", id: "order" }, handler)).rejects.toThrow(Error);
    server.clock.advance(60_000);
    expect((await client.do({ consumer: "checkout", id: "order" }, handler)).decision).toBe("GRANTED");
    expect(bodies).toEqual(["changed by -3", "changed by -3"]);
    await shop.expectQuantityAndRecords(97, 1);
  });
}
