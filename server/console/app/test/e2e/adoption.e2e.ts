import { createClient as createApi } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-web";
import { beforeAll, expect, onTestFinished, test } from "vitest";
import { createClient } from "../../../../../sdk/typescript/src/index";
import { flushReports, observe } from "../../../../../sdk/typescript/src/observe";
import { AliasService } from "../../src/gen/warifu/v1/alias_pb";
import { startTestbed, Visitor, type Testbed } from "./testbed";

let testbed: Testbed;
beforeAll(async () => {
  testbed = await startTestbed();
  return () => testbed.stop();
});

// In observe mode every handler runs, and the server only records what it would have decided.
test("a team observes its duplicates, and then enforces under a new name", async () => {
  const { url, apiKey } = testbed.server;
  const [observing, enforcing] = [createClient({ url, apiKey, observe }), createClient({ url, apiKey })];
  for (const client of [observing, enforcing]) onTestFinished(() => client.close());
  let runs = 0;
  const handler = (): { body: string } => ({ body: String(++runs) });
  // The same event arrives three times: as new, as a duplicate, and with different content.
  for (const content of [1, 1, 2]) {
    await observing.do({ consumer: "orders", id: "o-1", digests: [{ scheme: "test", value: Uint8Array.of(content) }] }, handler);
    await flushReports(observing);
  }
  expect(runs).toBe(3);

  // The alias "sales" shares the records of "orders", so the enforcing client finds a duplicate and runs nothing.
  const aliases = createApi(AliasService, createConnectTransport({ baseUrl: url }));
  await aliases.addAlias(
    { consumer: "orders", alias: "sales", change: { reason: "a test" } },
    { headers: { Authorization: `Bearer ${apiKey}` } },
  );
  await enforcing.do({ consumer: "sales", id: "o-1", digests: [{ scheme: "test", value: Uint8Array.of(1) }] }, handler);
  expect(runs).toBe(3);

  const visitor = await Visitor.at(testbed);
  await visitor.signIn(apiKey);
  await visitor.page.getByText("1 delivery would have been a duplicate, and 1 delivery would have been a mismatch").waitFor();
  await visitor.screenshot("observe");
  await visitor.findEvent("o-1");
  await visitor.page.getByText("In observe mode, the handler ran anyway.").first().waitFor();
  await visitor.page.getByRole("link", { name: "Consumers" }).click();
  await visitor.page.getByText("Also named sales").waitFor();
  await visitor.expectNoErrorsAndClose();
});
