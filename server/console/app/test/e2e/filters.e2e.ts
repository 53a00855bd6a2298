import { readFile } from "node:fs/promises";
import { type Locator, type Page } from "playwright-core";
import { beforeAll, expect, test } from "vitest";
import { BulkAction } from "../../src/gen/warifu/v1/admin_pb";
import { Outcome, State } from "../../src/gen/warifu/v1/claim_pb";
import { expectAccessible } from "./accessibility";
import { startTestbed, Visitor, type Testbed } from "./testbed";

const change = { reason: "a test" };
const record = { outcome: Outcome.SUCCEEDED, result: new TextEncoder().encode("a stored result") };
const completed = (eventId: string) => ({ consumer: "orders", eventId, attemptId: crypto.randomUUID(), record });

let testbed: Testbed;
let deployKey: { id: string; secret: string };

// "bank" and "shop" have the event "order-1", with 520 tenants between them. In the audit log of "bank", the key
// "deploy" declares a consumer before 4,500 other entries.
beforeAll(async () => {
  testbed = await startTestbed();
  const { platform, tenant: admin } = testbed.api(await testbed.platformKey());
  const keyOf = (tenant: string, note: string) =>
    admin.createKey({ tenant, note, scopes: ["claim", "read", "resolve", "admin:tenant"], change });
  await platform.createTenant({ name: "bank", change });
  for (let i = 0; i < 520; i++) await platform.createTenant({ name: `team-${i}`, change });
  const { tenant: shop } = await platform.createTenant({ name: "shop", note: "Owned by Retail", change });
  await testbed.api((await keyOf("shop", "")).secret).claims.claim(completed("order-1"));
  await platform.suspendTenant({ name: "shop", change: { ...change, expectedVersion: shop?.version ?? 0n } });

  const { key, secret } = await keyOf("bank", "deploy");
  deployKey = { id: key?.id ?? "", secret };
  await testbed.api(secret).tenant.putConsumer({ name: "orders", change: { reason: "the first consumer" } });
  const worker = testbed.api((await keyOf("bank", "worker")).secret);
  await worker.tenant.putConsumer({ name: "mail", change: { reason: "the second consumer" } });
  await worker.claims.claim(completed("order-1"));
  for (let batch = 0; batch < 9; batch++) {
    await worker.claims.batchClaim({ items: Array.from({ length: 500 }, (_, i) => completed(`old-${batch}-${i}`)) });
  }
  // Forgetting the 9 batches of 500 claims writes the 4,500 audit entries.
  const forget = { consumer: "orders", eventIdPrefix: "old-", states: [State.COMPLETED], action: BulkAction.FORGET, reason: "tidy" };
  let pageToken = "";
  do pageToken = (await worker.admin.resolveClaims({ ...forget, pageToken })).nextPageToken;
  while (pageToken !== "");
  return () => testbed.stop();
});

const rows = (page: Page, table: string): Locator => page.getByRole("table", { name: table }).locator("tbody tr");

test("tenants are filtered by name, note and status, beyond the first page", async () => {
  const visitor = await Visitor.at(testbed);
  const { page } = visitor;
  await visitor.signIn(await testbed.platformKey(), "tenants");
  await page.getByLabel("Search tenants").fill("retail");
  await page.keyboard.press("Enter");
  // The tenants are the 520 teams, "bank", "shop" and the server's own "dev".
  await page.getByText("1 of 523 tenants").waitFor();
  await page.reload();
  expect(await rows(page, "Tenants").textContent()).toContain("shop");

  // "shop" is suspended.
  await page.getByRole("combobox", { name: "Status" }).click();
  await page.getByRole("option", { name: "Active" }).click();
  await page.getByText("No matching tenants").waitFor();
  await page.getByRole("button", { name: "Clear", exact: true }).click();
  await page.getByText("523 tenants", { exact: true }).waitFor();
  expect(await page.getByLabel("Search tenants").inputValue()).toBe("");
  await page.getByRole("button", { name: "Show more" }).click();
  expect(await rows(page, "Tenants").count()).toBe(400); // the table grows by 200 rows at a time
  // This opens the URL, whose filter matches team-51 and team-510 to team-519.
  await expectAccessible(visitor, "tenants?match=TEAM-51&status=active", "wide");
  expect(await rows(page, "Tenants").count()).toBe(11);
  await visitor.expectNoErrorsAndClose();
});

test("a platform admin finds an event in any tenant, without its result", async () => {
  const visitor = await Visitor.at(testbed);
  const { page } = visitor;
  await visitor.signIn(await testbed.platformKey());
  await visitor.findEvent("order-2");
  await page.getByText("No tenant has history for this event ID").waitFor();
  await visitor.findEvent("order-1");
  await page.getByText("2 matches in all tenants").waitFor();
  expect(await rows(page, "Matches").getByRole("link").allTextContents()).toEqual(["bank", "shop"]);
  await page.getByRole("link", { name: "shop" }).click();
  await page.getByRole("button", { name: "Claim details" }).click();
  await page.getByText("The next claim returns DUPLICATE").waitFor();
  expect(await page.content()).not.toContain("a stored result");
  await page.keyboard.press("Escape");
  await page.getByRole("link", { name: "Search all tenants" }).click();
  await page.getByText("2 matches in all tenants").waitFor();
  await expectAccessible(visitor, "events?id=order-1", "wide");
  await visitor.expectNoErrorsAndClose();
});

test("a search of all tenants warns when it is incomplete", async () => {
  const visitor = await Visitor.at(testbed);
  const { page } = visitor;
  await visitor.signIn(await testbed.platformKey());
  // Each call searches the same tenants again, as if there were thousands.
  let calls = 0;
  await page.route("**/ExplainEvent", (route) => {
    calls++;
    return route.continue({ postData: JSON.stringify({ eventId: "order-2", allTenants: true }) });
  });
  await visitor.findEvent("order-2");
  await page.getByText("The search is incomplete").waitFor();
  expect(calls).toBe(20); // the console stops after 20 pages
  await visitor.screenshot("search-incomplete");
  await page.unrouteAll();
  await page.getByRole("button", { name: "Continue searching" }).click();
  await page.getByText("No tenant has history for this event ID").waitFor();
  await visitor.expectNoErrorsAndClose();
});

test("a tenant's key finds an event only in its own tenant", async () => {
  const visitor = await Visitor.at(testbed);
  await visitor.signIn(deployKey.secret, "events?id=order-1");
  await visitor.page.getByRole("region", { name: "orders" }).waitFor();
  expect(await visitor.page.getByRole("main").textContent()).not.toMatch(/shop|all tenants/);
  await visitor.expectNoErrorsAndClose();
});

async function exportedReasons(page: Page): Promise<string[]> {
  const download = page.waitForEvent("download");
  await page.getByRole("button", { name: "Export JSON" }).click();
  const entries = JSON.parse(await readFile(await (await download).path(), "utf8")) as { reason: string }[];
  return entries.map((entry) => entry.reason);
}

test("the audit log and its export are filtered by action and actor, beyond the first page", async () => {
  const visitor = await Visitor.at(testbed);
  const { page } = visitor;
  await visitor.signIn(deployKey.secret, "audit");
  await page.getByText("200 entries loaded so far").waitFor();
  await page.getByLabel("Action").fill("Consumer.");
  await page.keyboard.press("Enter");
  await page.getByText("2 entries", { exact: true }).waitFor();
  await page.getByRole("combobox", { name: "Actor" }).fill("depl");
  await page.keyboard.press("Enter");
  await page.getByText("does not match the names of API keys").waitFor();
  await page.getByRole("option", { name: "deploy" }).click();
  await page.getByRole("button", { name: "Filter" }).click();
  await page.waitForURL((url) => url.searchParams.get("actor") === deployKey.id);
  await page.reload();
  await page.getByText("1 entry", { exact: true }).waitFor();
  expect(await rows(page, "Audit log").textContent()).toContain("the first consumer");
  expect(await exportedReasons(page)).toEqual(["the first consumer"]);
  await expectAccessible(visitor, "audit?action=consumer.", "wide");
  await visitor.expectNoErrorsAndClose();
});
