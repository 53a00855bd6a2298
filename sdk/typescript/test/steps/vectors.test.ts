import { expect, test } from "vitest";
import { step } from "../../src/index.js";
import { createMemoryServer } from "../../src/testing.js";
import { runCase, vectors } from "./cases.js";

test.each(vectors.keys)("the key of $name in $consumer $event_id", async ({ consumer, event_id: id, name, key }) => {
  await using client = createMemoryServer().client();
  const keys: string[] = [];
  await client.do({ consumer, id }, async (grant) => void keys.push(await step(grant, name, (context) => context.key)));
  expect(keys).toEqual([key]);
});

test.each(vectors.cases)("on the memory server, $name", async (c) => {
  const server = createMemoryServer();
  await runCase(c, {
    consumer: "checkout",
    declare: (policy) => server.consumer("checkout", policy),
    client: () => server.client(),
    expireLease: () => server.clock.advance(60_000),
  });
});
