import { beforeAll, expect, test } from "vitest";
import { FindingState } from "../../src/gen/warifu/v1/admin_pb";
import { Evidence, OnLeaseLoss, Outcome } from "../../src/gen/warifu/v1/claim_pb";
import { startTestbed, Visitor, type Testbed } from "./testbed";

// A finding is a problem that the server records for an operator. A consumer has one finding for all its claims in doubt.
let testbed: Testbed;
beforeAll(async () => {
  testbed = await startTestbed();
  return () => testbed.stop();
});

const slow = { timeout: 60_000 };

/** Lets a lease expire under HOLD, which puts its claim in doubt. Returns a function that completes the claim late. */
async function loseLease(eventId: string): Promise<() => Promise<unknown>> {
  const { claims } = testbed.api();
  const key = { consumer: "charges", eventId, attemptId: crypto.randomUUID() };
  const { grant } = await claims.claim({ ...key, lease: { seconds: 1n } });
  return () => claims.complete({ ...key, fence: grant?.fence ?? 0n, completion: { outcome: Outcome.SUCCEEDED } });
}

/** Waits until the in-doubt finding counts this many claims. */
async function awaitCount(count: number): Promise<void> {
  const details = async (): Promise<string | undefined> =>
    (await testbed.api().tenant.listFindings({ kind: "in_doubt" })).findings[0]?.details;
  await expect.poll(details, slow).toMatch(new RegExp(`"count": ?${count}\\b`));
}

test("an in-doubt finding can be assigned but not resolved, and closes with its last claim", async () => {
  const { tenant, claims } = testbed.api();
  await tenant.putConsumer({ name: "charges", policy: { onLeaseLoss: OnLeaseLoss.HOLD }, change: { reason: "a test" } });
  const completions = [await loseLease("a")];
  // A report of a handler that may have run creates a second finding, of a kind that can be resolved.
  const ranAt = { seconds: BigInt(Math.floor(Date.now() / 1000)) };
  await claims.reconcile({ items: [{ consumer: "mail", eventId: "m", attemptId: crypto.randomUUID(), evidence: Evidence.MAY_HAVE_RUN, ranAt }] });
  await awaitCount(1);
  const visitor = await Visitor.at(testbed);
  const { page } = visitor;
  await visitor.signIn(testbed.server.apiKey, "findings");
  const row = page.getByRole("row").filter({ hasText: "charges" });
  await row.getByText("1 claim is in doubt").waitFor();
  expect(await row.getByRole("button", { name: "Resolve…" }).count()).toBe(0);
  expect(await row.getByRole("checkbox").count()).toBe(0);
  await visitor.screenshot("finding-in-doubt");

  // The bulk action includes only that second finding.
  await page.getByRole("button", { name: "Resolve all that match…" }).click();
  await page.getByText("Resolve 1 finding").waitFor();
  await page.getByRole("dialog").getByLabel("Reason").fill("checked");
  await page.getByRole("button", { name: "Resolve all", exact: true }).click();
  await page.getByRole("dialog").waitFor({ state: "detached" });

  // The count changes while the dialog is open.
  await row.getByRole("button", { name: "Assign…" }).click();
  await page.getByLabel("Assignee").fill("Ann");
  await page.getByRole("dialog").getByLabel("Reason").fill("on call");
  completions.push(await loseLease("b"));
  await awaitCount(2);
  await page.getByRole("button", { name: "Assign", exact: true }).click();
  await row.getByText("Assigned to Ann").waitFor();
  await row.getByText("2 claims are in doubt").waitFor();

  await row.getByRole("link", { name: "View claims" }).click();
  await page.waitForURL(/\/in-doubt\?.*consumer=charges/);

  // The late completions end the doubt, which closes the finding.
  for (const complete of completions) await complete();
  await awaitCount(0);
  expect((await tenant.listFindings({ states: [FindingState.OPEN, FindingState.ASSIGNED] })).findings).toEqual([]);
  await page.goto(`${visitor.base}findings?show=resolved`);
  await row.getByText("This finding reopens").waitFor();
  expect(await row.getByRole("button", { name: "Reopen…" }).count()).toBe(0);
  await visitor.expectNoErrorsAndClose();
});
