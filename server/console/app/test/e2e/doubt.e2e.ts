import { once } from "node:events";
import { readFile } from "node:fs/promises";
import { createServer } from "node:http";
import { type AddressInfo } from "node:net";
import { type Page } from "playwright-core";
import { beforeAll, expect, test } from "vitest";
import { Decision, OnLeaseLoss, State, StepStatus } from "../../src/gen/warifu/v1/claim_pb";
import { startTestbed, Visitor, type Testbed } from "./testbed";

let testbed: Testbed;
beforeAll(async () => {
  testbed = await startTestbed({ args: ["--tenant-webhook-allow-hosts", "127.0.0.1"] });
  return () => testbed.stop();
});

/** Puts the events 0000, 0001 and so on in doubt: their leases expire under HOLD, so they wait for an operator. */
async function putInDoubt(consumer: string, count: number): Promise<void> {
  const { claims, tenant, admin } = testbed.api();
  await tenant.putConsumer({ name: consumer, policy: { onLeaseLoss: OnLeaseLoss.HOLD }, change: { reason: "a test" } });
  const ids = Array.from({ length: count }, (_, i) => String(i).padStart(4, "0"));
  for (let first = 0; first < count; first += 500) {
    const batch = ids.slice(first, first + 500);
    await claims.batchClaim({
      items: batch.map((eventId) => ({ consumer, eventId, attemptId: crypto.randomUUID(), lease: { seconds: 1n } })),
    });
  }
  const last = { consumer, eventIdPrefix: ids.at(-1) ?? "", states: [State.IN_DOUBT] };
  await expect.poll(async () => (await admin.listClaims(last)).claims.length, { timeout: 20_000 }).toBe(1);
}

async function submit(page: Page, button: string): Promise<void> {
  await page.getByRole("dialog").last().getByLabel("Reason").fill("a test");
  await page.getByRole("button", { name: button, exact: true }).click();
}

function upload(page: Page, text: string): Promise<void> {
  return page.getByLabel("CSV file").setInputFiles({ name: "decided.csv", mimeType: "text/csv", buffer: Buffer.from(text) });
}

test("an open step is resolved, and the next grant gets its result", async () => {
  const { claims } = testbed.api();
  const event = { consumer: "checkout", eventId: "order-17" };
  const { grant } = await claims.claim({ ...event, attemptId: crypto.randomUUID() });
  const owner = { ...event, attemptId: grant?.attemptId ?? "", fence: grant?.fence ?? 0n };
  await claims.save({ items: [{ ...owner, steps: [{ name: "charge", status: StepStatus.STARTED, number: 1 }] }] });
  await claims.release(owner);

  const visitor = await Visitor.at(testbed);
  const { page } = visitor;
  await visitor.signIn(testbed.server.apiKey, "in-doubt?consumer=checkout");
  await page.getByText("order-17").first().click();
  await page.getByRole("button", { name: "Resolve step…" }).waitFor();
  await visitor.screenshot("open-step");
  await page.getByRole("button", { name: "Resolve step…" }).click();
  await page.getByRole("dialog").last().getByRole("textbox", { name: "Result" }).fill('"ch_81"');
  await submit(page, "Resolve step");
  await page.getByRole("table", { name: "Steps" }).getByText("Operator").waitFor();
  const next = await claims.claim({ ...event, attemptId: crypto.randomUUID() });
  expect(next.steps.map((s) => new TextDecoder().decode(s.result))).toEqual(['"ch_81"']);
});

test("claims in doubt are exported, and resolved from the file", async () => {
  await putInDoubt("file", 1000);
  const visitor = await Visitor.at(testbed);
  const { page } = visitor;
  await visitor.signIn(testbed.server.apiKey, "in-doubt?consumer=file");
  const download = page.waitForEvent("download");
  await page.getByRole("button", { name: "Export all that match" }).click();
  const exported = await readFile(await (await download).path(), "utf8");
  expect(exported).toMatch(/^\ufeffaction,event_id,/);
  // The first column is the action, which the export leaves empty. The prefix "text:" protects an ID from spreadsheets.
  const file = exported.replace("\n,text:0000,", "\nretry,text:0000,");

  // This file has two errors: an ID that a spreadsheet has turned into a number, and a second copy of line 3.
  await page.getByRole("button", { name: "Resolve from a file…" }).click();
  await upload(page, `${file.replace("text:0998", "998")}${file.split("\n")[2] ?? ""}`);
  await page.getByText("Line 1000 (0998):").waitFor();
  await page.getByText("line 3 lists the same claim").waitFor();
  await page.getByRole("dialog").getByLabel("Reason").fill("a test");
  expect(await page.getByRole("button", { name: "Apply" }).isDisabled()).toBe(true);
  await visitor.screenshot("file-invalid");
  // The valid file retries the event 0000, and resolves the other 999 with the default action.
  await upload(page, file);
  await page.getByLabel("Rows without an action").selectOption("resolve");
  await page.getByText("999 to resolve, 1 to retry").waitFor();
  await submit(page, "Apply");
  await page.getByText("999 resolved, 1 retried").waitFor();
  await page.getByRole("button", { name: "Done" }).click();
  await page.getByText("No matching claims").waitFor();

  // No claim is in doubt now, so nothing is exported, and the same file changes nothing.
  await page.getByRole("button", { name: "Export all that match" }).click();
  await page.getByText("nothing was exported").waitFor();
  await page.getByRole("button", { name: "Resolve from a file…" }).click();
  await upload(page, file);
  await page.getByText("1 already resolved, 999 skipped").waitFor();
  await visitor.expectNoErrorsAndClose();
});

test("a team adds a webhook, sees that it fails, and resolves all claims that match", async ({ onTestFinished }) => {
  let status = 200;
  const receiver = createServer((_, response) => response.writeHead(status, { connection: "close" }).end()).listen(0, "127.0.0.1");
  onTestFinished(() => void receiver.close());
  await once(receiver, "listening");
  const visitor = await Visitor.at(testbed);
  const { page } = visitor;
  await visitor.signIn(testbed.server.apiKey, "webhook");
  await page.getByRole("button", { name: "Add a webhook" }).click();
  await page.getByLabel("URL").fill(`http://127.0.0.1:${(receiver.address() as AddressInfo).port}/hook`);
  await submit(page, "Save");
  await page.getByText(/^whsec_/).waitFor();
  await page.getByRole("button", { name: "Done" }).click();
  await page.getByRole("button", { name: "Send a test message" }).click();
  await page.getByText("accepted the test message").waitFor();
  // The next claim in doubt triggers a webhook delivery, which fails.
  status = 503;
  await putInDoubt("hook", 1);
  const failing = page.getByText("Deliveries have been failing since");
  const reloaded = async (): Promise<boolean> => {
    await page.reload();
    await page.getByRole("button", { name: "Delete…" }).waitFor();
    return failing.isVisible();
  };
  await expect.poll(reloaded, { timeout: 30_000, interval: 1000 }).toBe(true);
  await visitor.screenshot("webhook");
  await page.getByRole("button", { name: "Delete…" }).click();
  await submit(page, "Delete");
  await page.getByText("No webhook yet").waitFor();

  await page.goto(`${visitor.base}in-doubt?consumer=hook`);
  await page.getByRole("button", { name: "Resolve all that match…" }).click();
  await submit(page, "Resolve all");
  await page.getByText("1 changed").waitFor();
  const again = await testbed.api().claims.claim({ consumer: "hook", eventId: "0000", attemptId: crypto.randomUUID() });
  expect(again.decision).toBe(Decision.DUPLICATE);
  await page.reload();
  await page.getByRole("button", { name: "Resolve all that match…" }).click();
  await page.getByText("Nothing matched").waitFor();
  await visitor.expectNoErrorsAndClose();
});
