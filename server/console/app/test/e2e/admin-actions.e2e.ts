import { type Page } from "playwright-core";
import { beforeAll, expect, test } from "vitest";
import { Evidence, Outcome } from "../../src/gen/warifu/v1/claim_pb";
import { startTestbed, Visitor, type Testbed } from "./testbed";

let testbed: Testbed;
beforeAll(async () => {
  testbed = await startTestbed();
  return () => testbed.stop();
});

/** Returns the actions in the audit log that have this reason. */
async function auditedActions(reason: string, tenant = ""): Promise<string[]> {
  const key = tenant === "" ? undefined : await testbed.platformKey();
  const { entries } = await testbed.api(key).tenant.listAudit({ tenant, pageSize: 100 });
  return entries.filter((e) => e.reason === reason).map((e) => e.action);
}

async function fillReason(page: Page, reason: string): Promise<void> {
  await page.getByRole("dialog").last().getByLabel("Reason").fill(reason);
}

// Forgetting a claim discards its outcome, so that the event's next delivery runs again.
test("claims are forgotten in bulk by filter or by selection, and each is audited", async () => {
  const { claims } = testbed.api();
  for (let i = 0; i < 30; i++) {
    const attemptId = crypto.randomUUID();
    const eventId = `${i < 20 ? "old" : "new"}-${i}`;
    const { grant } = await claims.claim({ consumer: "bulk", eventId, attemptId, lease: { seconds: 60n } });
    await claims.complete({
      consumer: "bulk",
      eventId,
      attemptId,
      fence: grant?.fence ?? 0n,
      completion: { outcome: Outcome.SUCCEEDED },
    });
  }
  const visitor = await Visitor.at(testbed);
  const { page } = visitor;
  await visitor.signIn(testbed.server.apiKey, "claims?consumer=bulk&prefix=old");
  await page.getByRole("button", { name: "Forget all that match…" }).click();
  await page.getByText("20 claims of bulk").waitFor();
  await fillReason(page, "they were test data");
  await page.getByRole("button", { name: "Forget all", exact: true }).click();
  await page.getByText("20 changed").waitFor();
  await visitor.screenshot("bulk");
  await page.getByRole("dialog").getByRole("button", { name: "Close", exact: true }).last().click();
  await page.getByText("forgotten").first().waitFor();

  // Select two claims with the keyboard: "j" moves to the next row, and "x" selects it.
  await page.goto(`${visitor.base}claims?consumer=bulk&prefix=new`);
  await page.getByText("new-20").waitFor();
  for (const key of ["j", "x", "j", "x"]) await page.keyboard.press(key);
  await page.getByRole("button", { name: "Forget all 2 selected…" }).click();
  await fillReason(page, "two of them");
  await page.getByRole("button", { name: "Forget all", exact: true }).click();
  await page.getByText("2 changed").waitFor();
  expect(await auditedActions("they were test data")).toHaveLength(20);
  expect(await auditedActions("two of them")).toHaveLength(2);
  await visitor.expectNoErrorsAndClose();
});

test("a policy change is previewed, and is applied only on save", async () => {
  const visitor = await Visitor.at(testbed);
  const { page } = visitor;
  await visitor.signIn(testbed.server.apiKey, "consumers");
  await page.getByRole("button", { name: "Declare a consumer" }).click();
  await page.getByRole("dialog").getByLabel("Name").fill("payments");
  await fillReason(page, "new team");
  await page.getByRole("button", { name: "Declare", exact: true }).click();
  await page.getByText("While Warifu is unavailable, nothing runs.").waitFor();
  await page.getByRole("tab", { name: "Window calculator" }).click();
  await page.getByLabel("Message retention").fill("4d");
  await page.getByRole("button", { name: "Calculate" }).click();
  await page.getByText(/Recommended: window .*, retention/).waitFor();
  await visitor.screenshot("window");
  await page.getByRole("tab", { name: "Policy" }).click();
  await page.getByLabel("Redelivery window").fill("7d");
  await page.getByRole("combobox", { name: "On lease expiry" }).or(page.getByLabel("On lease expiry")).first().click();
  await page.getByRole("option", { name: "HOLD" }).click();
  await page.getByRole("button", { name: "Review changes…" }).click();
  await page.getByText("24h (default)").waitFor();
  await fillReason(page, "the broker keeps them for a week");
  await page.getByRole("button", { name: "Preview impact" }).click();
  await page.getByText("Impact on stored claims").waitFor();
  await visitor.screenshot("policy");
  expect(await auditedActions("the broker keeps them for a week")).toEqual([]);
  await page.getByRole("button", { name: "Save" }).click();
  await page
    .getByText(/blocked until an operator resolves it/)
    .first()
    .waitFor();
  const stored = await testbed.api().tenant.getConsumer({ name: "payments" });
  expect(stored.consumer?.policy?.redeliveryWindow?.seconds).toBe(604_800n); // 7 days
  expect(await auditedActions("the broker keeps them for a week")).toHaveLength(1);
  expect(await auditedActions("new team")).toHaveLength(1);
  await visitor.expectNoErrorsAndClose();
});

// A finding is a problem that the server records for an operator.
test("findings can be assigned, and resolved in bulk", async () => {
  const { claims, tenant } = testbed.api();
  // Each report of a handler that may have run during an outage creates one finding.
  for (const name of ["bank-a", "bank-b"]) {
    const run = { consumer: name, eventId: "transfer", attemptId: crypto.randomUUID(), evidence: Evidence.MAY_HAVE_RUN };
    await claims.reconcile({ items: [{ ...run, ranAt: { seconds: BigInt(Math.floor(Date.now() / 1000)) } }] });
  }
  await expect.poll(async () => (await tenant.listFindings({})).findings.length).toBe(2);
  const visitor = await Visitor.at(testbed);
  const { page } = visitor;
  await visitor.signIn(testbed.server.apiKey, "findings");
  await page.getByRole("row").filter({ hasText: "bank-a" }).getByRole("button", { name: "Assign…" }).click();
  await page.getByLabel("Assignee").fill("Ann");
  await fillReason(page, "she knows the bank");
  await page.getByRole("button", { name: "Assign", exact: true }).click();
  await page.getByText("Assigned to Ann").waitFor();
  await visitor.screenshot("findings");
  for (const name of ["bank-a", "bank-b"]) await page.getByRole("checkbox", { name }).check();
  await page.getByRole("button", { name: "Resolve 2 selected…" }).click();
  await fillReason(page, "asked the bank");
  await page.getByRole("button", { name: "Resolve all" }).click();
  await page.getByText("No open findings").waitFor();
  expect(await auditedActions("she knows the bank")).toHaveLength(1);
  expect(await auditedActions("asked the bank")).toHaveLength(2);
  await visitor.expectNoErrorsAndClose();
});

test("a platform admin creates, inspects, suspends and deletes a tenant", async () => {
  const visitor = await Visitor.at(testbed);
  const { page } = visitor;
  await visitor.signIn(await testbed.platformKey(), "tenants");
  await page.getByRole("button", { name: "Create tenant" }).click();
  await page.getByRole("dialog").getByLabel("Name").fill("acme");
  await fillReason(page, "a new team");
  await page.getByRole("button", { name: "Create", exact: true }).click();
  await page.getByRole("link", { name: "acme" }).waitFor();

  await page.goto(`${visitor.base}claims`);
  await page.getByText("This page shows one tenant at a time").waitFor();
  // An earlier test stored the claim "new-29" in the tenant "dev".
  await page.goto(`${visitor.base}claims?tenant=dev&consumer=bulk&open=new-29&of=bulk`);
  await page.getByText("Platform admin keys cannot read results").waitFor();
  await page.goto(`${visitor.base}keys?tenant=acme`);
  await page.getByText("No API keys yet").waitFor();

  await page.goto(`${visitor.base}tenants`);
  const row = page.getByRole("row").filter({ hasText: "acme" });
  await row.getByRole("button", { name: "Suspend…" }).click();
  await fillReason(page, "it has not paid");
  await page.getByRole("button", { name: "Suspend acme" }).click();
  await row.getByText("suspended").waitFor();
  await row.getByRole("button", { name: "Delete…" }).click();
  await fillReason(page, "it is gone");
  const remove = page.getByRole("button", { name: "Delete acme" });
  expect(await remove.isDisabled()).toBe(true);
  await page.getByRole("dialog").getByLabel("Type the tenant’s name").fill("acme");
  await remove.click();
  await row.getByText(/Deleting|Deleted/).waitFor();
  await visitor.screenshot("tenants");

  await page.goto(`${visitor.base}overview`);
  await page.getByRole("heading", { name: "Responding server" }).waitFor();
  await visitor.expectNoErrorsAndClose();
});
