import { beforeAll, expect, test } from "vitest";
import { startHttp } from "../../../../../sdk/typescript/test/listen";
import { OnLeaseLoss } from "../../src/gen/warifu/v1/claim_pb";
import { startTestbed, Visitor, type Testbed } from "./testbed";

let testbed: Testbed;
beforeAll(async () => {
  testbed = await startTestbed({ args: ["--tenant-webhook-allow-hosts", "127.0.0.1"] });
  return () => testbed.stop();
});

test("a team sees that 410 has paused its webhook, and resumes it", async ({ onTestFinished }) => {
  let status = 410;
  const responses: number[] = [];
  const receiver = await startHttp((_, reply) => {
    responses.push(status);
    reply.writeHead(status, { connection: "close" }).end();
  });
  onTestFinished(() => receiver.close());
  const { claims, tenant } = testbed.api();
  // The lease expires under the HOLD policy, which puts the claim in doubt. That is the one event that the webhook reports.
  await tenant.putConsumer({ name: "pay", policy: { onLeaseLoss: OnLeaseLoss.HOLD }, change: { reason: "a test" } });
  await claims.claim({ consumer: "pay", eventId: "order-1", attemptId: crypto.randomUUID(), lease: { seconds: 1n } });

  const visitor = await Visitor.at(testbed);
  const { page } = visitor;
  const submit = async (button: string): Promise<void> => {
    await page.getByRole("dialog").getByLabel("Reason").fill("a test");
    await page.getByRole("button", { name: button, exact: true }).click();
  };
  const showsAfterReload = (text: string) => async (): Promise<boolean> => {
    await page.reload();
    await page.getByRole("button", { name: "Delete…" }).waitFor();
    return page.getByText(text).isVisible();
  };
  const pollOptions = { timeout: 30_000, interval: 1000 };
  await visitor.signIn(testbed.server.apiKey, "webhook");
  await page.getByRole("button", { name: "Add a webhook" }).click();
  await page.getByLabel("URL").fill(`${receiver.url}/hook`);
  await submit("Save");
  await page.getByRole("button", { name: "Done" }).click();

  await expect.poll(showsAfterReload("Deliveries have been paused since"), pollOptions).toBe(true);
  await page.getByText("1 pending").waitFor();
  expect(await page.getByText("have been failing").count()).toBe(0);
  await visitor.screenshot("webhook-paused");

  status = 200;
  await page.getByRole("button", { name: "Resume…" }).click();
  await submit("Resume");
  await page.getByText("Deliveries have been paused since").waitFor({ state: "detached" });
  await expect.poll(showsAfterReload("Last delivered at"), pollOptions).toBe(true);
  expect(responses).toEqual([410, 200]);
  await visitor.expectNoErrorsAndClose();
});
