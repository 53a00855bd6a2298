import { readFile } from "node:fs/promises";
import { type Locator, type Page } from "playwright-core";
import { beforeAll, expect, test } from "vitest";
import { waitUntil } from "../../../../../sdk/typescript/test/time";
import { OnLeaseLoss, Outcome } from "../../src/gen/warifu/v1/claim_pb";
import { expectAccessible } from "./accessibility";
import { startTestbed, Visitor, type Testbed } from "./testbed";

const change = (expectedVersion = 0n) => ({ reason: "a test", changeId: crypto.randomUUID(), expectedVersion }) as const;

let testbed: Testbed;

// Thirty tenants, including the server's own "dev". "search" is over its quota, "payments" has two claims in doubt (expired
// leases that wait for an operator), and "legacy" is deleted.
beforeAll(async () => {
  testbed = await startTestbed();
  const { platform, tenant: admin, activity } = testbed.api(await testbed.platformKey());
  const names = ["payments", "search", "legacy", ...Array.from({ length: 26 }, (_, i) => `team-${i + 10}`)];
  for (const [i, tenant] of names.entries()) {
    await platform.createTenant({ name: tenant, quotas: { retainedKeysMax: tenant === "search" ? 2n : 38n }, change: change() });
    const { claims } = testbed.api((await admin.createKey({ tenant, scopes: ["claim"], change: change() })).secret);
    const send = (count: number, rest: object = { record: { outcome: Outcome.SUCCEEDED } }): Promise<unknown> =>
      claims.batchClaim({
        items: Array.from({ length: count }, () => ({ consumer: "orders", eventId: crypto.randomUUID(), attemptId: crypto.randomUUID(), ...rest })),
      });
    // "payments" sends 1 claim, "search" 2 and "legacy" 3. "search" is then at its quota, so its next 40 are refused.
    await send(i + 1);
    if (tenant === "search") await send(40);
    if (tenant === "payments") {
      await admin.putConsumer({ tenant, name: "charges", policy: { onLeaseLoss: OnLeaseLoss.HOLD }, change: change() });
      await send(2, { consumer: "charges", lease: { seconds: 1n } });
    }
  }
  const settled = async (): Promise<boolean> =>
    (await activity.listMonthlyUsage({})).tenants.filter((t) => t.peakStoredBytes > 0n).length === names.length &&
    (await admin.listFindings({ kind: "in_doubt" })).findings.length > 0;
  await waitUntil(settled, 250);
  await admin.getUsage({ tenant: "payments" }); // counts its claims now, instead of within 30 s
  const { tenant: legacy } = await platform.getTenant({ name: "legacy" });
  await platform.deleteTenant({ name: "legacy", expectedId: legacy?.id ?? 0n, change: change(legacy?.version) });
  return () => testbed.stop();
});

const row = (page: Page, table: string, text: string): Locator =>
  page.getByRole("table", { name: table, exact: true }).getByRole("row").filter({ hasText: text });

test("the platform home leads to each tenant that needs attention, without a request per tenant", async () => {
  const visitor = await Visitor.at(testbed);
  const { page } = visitor;
  const requests = new Set<string>();
  page.on("request", (request) => {
    if (request.url().includes("/api/")) requests.add(`${request.url()} ${request.postData() ?? ""}`);
  });
  await visitor.signIn(await testbed.platformKey());
  const legend = await page.getByRole("figure", { name: "Claims by decision" }).textContent();
  expect(legend).toMatch(/Over quota\s*40/);
  expect(legend).not.toContain("Failed");
  expect(await row(page, "Usage by tenant", "search").textContent()).toContain("Retained events 100%");
  await row(page, "Monthly usage", "legacy").getByText("Deleted").waitFor();
  expect(requests.size).toBeLessThan(15); // half the number of tenants
  await page.setViewportSize({ width: 1280, height: 2400 });
  await visitor.screenshot("platform-home-tenants");

  const [download] = await Promise.all([page.waitForEvent("download"), page.getByRole("button", { name: "Export CSV" }).click()]);
  const csv = await readFile(await download.path(), "utf8");
  // Columns after the tenant: all claims, granted, 8 other decisions, over quota, peak bytes, tenant ID and deleted.
  expect(csv).toMatch(/,search,42,2,(0,){8}40,[1-9]\d+,\d+,false\r/);
  expect(csv).toMatch(/,legacy,3,3,(0,){9}[1-9]\d+,\d+,true\r/);

  // Columns: the table, the row's tenant, the link's text and the page that it opens.
  for (const [table, tenant, link, path] of [
    ["Usage by tenant", "search", "search", "usage"],
    ["Usage by tenant", "payments", "2", "in-doubt"],
    ["Open findings", "payments", "payments", "findings"],
  ] as const) {
    await row(page, table, tenant).getByRole("link", { name: link, exact: true }).click();
    await page.waitForURL(`**/${path}?tenant=${tenant}`);
    await page.goBack();
  }
  await visitor.expectNoErrorsAndClose();
});

test("findings, claims in doubt and usage cover all tenants until one is selected", async () => {
  const visitor = await Visitor.at(testbed, undefined, { width: 1280, height: 1400 });
  const { page } = visitor;
  await visitor.signIn(await testbed.platformKey(), "in-doubt");
  const links = page.getByRole("table", { name: "Tenants with claims in doubt" }).getByRole("link");
  await links.first().waitFor();
  expect(await links.allTextContents()).toEqual(["payments", "2"]); // the tenant and its number of claims in doubt

  await expectAccessible(visitor, "findings", "tenants");
  await row(page, "Findings", "payments").getByRole("button", { name: "Assign…" }).click();
  await page.getByLabel("Assignee").fill("the team");
  await page.getByRole("dialog").getByLabel("Reason").fill("the team knows");
  await page.getByRole("dialog").getByRole("button", { name: /^Assign/ }).click();
  await page.getByRole("dialog").waitFor({ state: "detached" });

  await page.setViewportSize({ width: 390, height: 1400 });
  await expectAccessible(visitor, "usage", "tenants");
  expect(await row(page, "Usage by tenant", "team-").count()).toBe(26);
  await visitor.expectNoErrorsAndClose();
});
