import { type Locator, type Page } from "playwright-core";
import { beforeAll, expect, test } from "vitest";
import { waitUntil } from "../../../../../sdk/typescript/test/time";
import { OnLeaseLoss, State } from "../../src/gen/warifu/v1/claim_pb";
import { expectAccessible } from "./accessibility";
import { startTestbed, Visitor, type Testbed } from "./testbed";

const change = { reason: "a test" };

let testbed: Testbed;
beforeAll(async () => {
  testbed = await startTestbed();
  return () => testbed.stop();
});

/**
 * Creates a tenant and puts the batches of events in doubt, one after another: their leases expire under HOLD, so they wait
 * for an operator. Returns the tenant's key.
 */
async function tenantInDoubt(tenant: string, batches: readonly (readonly string[])[]): Promise<string> {
  const api = testbed.api(await testbed.platformKey());
  await api.platform.createTenant({ name: tenant, change });
  await api.tenant.putConsumer({ tenant, name: "pay", policy: { onLeaseLoss: OnLeaseLoss.HOLD }, change });
  const { secret } = await api.tenant.createKey({ tenant, scopes: ["claim", "read", "resolve"], change });
  for (const batch of batches) {
    const items = batch.map((eventId) => ({ consumer: "pay", eventId, attemptId: crypto.randomUUID(), lease: { seconds: 1n } }));
    await testbed.api(secret).claims.batchClaim({ items });
    const last = { tenant, consumer: "pay", eventIdPrefix: batch.at(-1) ?? "", states: [State.IN_DOUBT] };
    await waitUntil(async () => (await api.admin.listClaims(last)).claims.length > 0, 100);
  }
  await api.tenant.getUsage({ tenant }); // counts its claims now, instead of within 30 s
  return secret;
}

/** Signs in with auto-refresh paused, so that only an action's own update can change the page. */
async function withoutAutoRefresh(key: string, path: string): Promise<Visitor> {
  const visitor = await Visitor.at(testbed);
  await visitor.page.addInitScript(() => localStorage.setItem("warifu-refresh", "0"));
  await visitor.signIn(key, path);
  return visitor;
}

const rows = (page: Page): Locator => page.locator("[data-claims] [role=rowgroup] [role=row]");
const ids = (page: Page): Promise<string[]> => rows(page).locator("bdi").allTextContents();

async function submit(page: Page, button: string): Promise<void> {
  await page.getByRole("dialog").last().getByLabel("Reason").fill("a test");
  await page.getByRole("button", { name: button, exact: true }).click();
}

async function retry(page: Page, id: string): Promise<void> {
  await rows(page).filter({ hasText: id }).click();
  await page.getByRole("button", { name: "Allow retry…" }).click();
  await submit(page, "Allow retry");
  await page.getByRole("dialog").getByText("Released", { exact: true }).first().waitFor();
}

test("a resolved claim leaves the list at once, after each kind of action", async () => {
  const visitor = await withoutAutoRefresh(await tenantInDoubt("actions", [["e1", "e2", "e3", "e4", "e5"]]), "in-doubt?consumer=pay");
  const { page } = visitor;
  const listed = (expected: string[]): Promise<void> => expect.poll(() => ids(page), { timeout: 20_000 }).toEqual(expected);

  // From the claim's drawer.
  await page.getByLabel("Select e1").check();
  await retry(page, "e1");
  await listed(["e2", "e3", "e4", "e5"]);
  await page.getByText("4 claims", { exact: true }).waitFor();
  await page.keyboard.press("Escape");

  // From a selection.
  await page.getByLabel("Select e2").check();
  await page.getByRole("button", { name: "Resolve all 1 selected…" }).click();
  await submit(page, "Resolve all");
  await listed(["e3", "e4", "e5"]);
  await page.getByRole("button", { name: "Close", exact: true }).last().click();

  // From a file, whose first column is the action.
  await page.getByRole("button", { name: "Export all that match" }).waitFor();
  const download = page.waitForEvent("download");
  await page.getByRole("button", { name: "Export all that match" }).click();
  const exported = Buffer.concat(await (await (await download).createReadStream()).toArray()).toString();
  const buffer = Buffer.from(exported.replace(/\n(,(?:text:)?e3,)/, "\nretry$1"));
  await page.getByRole("button", { name: "Resolve from a file…" }).click();
  await page.getByLabel("CSV file").setInputFiles({ name: "decided.csv", mimeType: "text/csv", buffer });
  await submit(page, "Apply");
  await listed(["e4", "e5"]);
  await page.getByRole("button", { name: "Done" }).click();

  // From the event page.
  await visitor.findEvent("e4");
  await page.getByRole("button", { name: "Allow retry…" }).click();
  await submit(page, "Allow retry");
  await page.getByRole("region", { name: "pay" }).getByText("Released", { exact: true }).first().waitFor();
  await page.goBack();
  await rows(page).first().waitFor();
  expect(await ids(page)).toEqual(["e5"]);

  // From the filter.
  await page.getByRole("button", { name: "Retry all that match…" }).click();
  await submit(page, "Retry all");
  await listed([]);
  await visitor.expectNoErrorsAndClose();
});

test("the counts across tenants drop at once when a claim is resolved", async () => {
  await tenantInDoubt("counts", [["e1", "e2"]]);
  const visitor = await withoutAutoRefresh(await testbed.platformKey(), "overview");
  const { page } = visitor;
  const row = (table: string): Locator => page.getByRole("table", { name: table }).getByRole("row").filter({ hasText: "counts" });
  // Each link's text is the tenant's number of claims in doubt. Two steps back in the history return to its table.
  await row("Usage by tenant").getByRole("link", { name: "2", exact: true }).click();
  await retry(page, "e1");
  await page.evaluate(() => history.go(-2));
  expect(await row("Usage by tenant").getByRole("cell").last().textContent()).toBe("1");

  await page.getByRole("navigation").getByRole("link", { name: "In doubt" }).click();
  await row("Tenants with claims in doubt").getByRole("link", { name: "1", exact: true }).click();
  await retry(page, "e2");
  await page.evaluate(() => history.go(-2));
  await page.getByText(/in doubt and .* stored in all/).waitFor();
  expect(await row("Tenants with claims in doubt").count()).toBe(0);
  await visitor.expectNoErrorsAndClose();
});

test("claims in doubt are sorted by age across pages", async () => {
  const between = (letter: string): string[] => Array.from({ length: 400 }, (_, i) => `${letter}${String(i).padStart(3, "0")}`);
  // The 1,202 claims fill several pages. The oldest and the newest sort last by ID, so neither is on the first page.
  const key = await tenantInDoubt("ages", [["z-oldest"], between("a"), between("b"), between("c"), ["y-newest"]]);
  const visitor = await withoutAutoRefresh(key, "in-doubt");
  const { page } = visitor;
  const sortBy = async (name: string): Promise<void> => {
    await page.getByRole("combobox", { name: "Order" }).click();
    await page.getByRole("option", { name }).click();
  };
  await page.getByText("200+ claims").waitFor();
  await sortBy("Oldest first");
  await page.locator("[aria-sort=ascending]").waitFor();
  expect((await ids(page))[0]).toBe("z-oldest");
  await page.getByText("1,202 claims").waitFor();

  await sortBy("Newest first");
  await page.getByLabel("Search", { exact: true }).fill("consumer:pay");
  await page.keyboard.press("Enter");
  await page.waitForURL(/consumer=pay/);
  await page.reload();
  await page.locator("[aria-sort=descending]").waitFor();
  expect((await ids(page))[0]).toBe("y-newest");

  // ListClaims now never responds, so the count must drop without a reload of the list.
  await page.route("**/ListClaims", () => undefined);
  await retry(page, "y-newest");
  await page.getByText("1,201 claims").waitFor();
  await page.unrouteAll({ behavior: "ignoreErrors" });
  await expectAccessible(visitor, "in-doubt?sort=oldest", "wide");
  await visitor.expectNoErrorsAndClose();
});
