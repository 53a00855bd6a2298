import { readFile } from "node:fs/promises";
import { type Locator, type Page } from "playwright-core";
import { beforeAll, expect, test } from "vitest";
import { waitUntil } from "../../../../../sdk/typescript/test/time";
import { Outcome } from "../../src/gen/warifu/v1/claim_pb";
import { expectAccessible } from "./accessibility";
import { startTestbed, Visitor, type Testbed } from "./testbed";

const markup = "<img src=x onerror=alert(1)>";
const change = (): { reason: string; changeId: string } => ({ reason: "a test", changeId: crypto.randomUUID() });

let testbed: Testbed;
/** It has the scopes of `warifu keys bootstrap`, which do not include read. */
let bootstrapKey: string;

// Sends 7 claims: 3 granted, 3 duplicates and a mismatch.
beforeAll(async () => {
  testbed = await startTestbed();
  const { claims, tenant } = testbed.api();
  await tenant.putConsumer({ name: "inventory", policy: {}, change: change() });
  const send = async (consumer: string, eventId: string, content = 1): Promise<void> => {
    const attempt = { consumer, eventId, attemptId: crypto.randomUUID() };
    const digests = [{ scheme: "test", value: new Uint8Array(32).fill(content) }];
    const { grant } = await claims.claim({ ...attempt, digests, historyWorker: markup, lease: { seconds: 600n } });
    const completion = { outcome: Outcome.SUCCEEDED };
    if (grant !== undefined) await claims.complete({ ...attempt, fence: grant.fence, completion });
  };
  for (const eventId of ["order-1", "order-1", "order-1", "order-1", markup]) await send("inventory", eventId);
  await send("inventory", markup, 2);
  await send("inventroy", "order-2"); // the consumer's name is mistyped on purpose

  const { platform, tenant: keys, activity } = testbed.api(await testbed.platformKey());
  await platform.createTenant({ name: "idle", change: change() });
  const scopes = ["admin:platform", "admin:tenant"];
  bootstrapKey = (await keys.createKey({ scopes, change: change() })).secret;
  // The server stores its counts every few seconds.
  const stored = async (): Promise<bigint> => (await activity.getTraffic({})).totals.reduce((sum, t) => sum + t.count, 0n);
  await waitUntil(async () => (await stored()) >= 7n, 250);
  return () => testbed.stop();
});

const tile = (page: Page, name: string): Promise<string | null> =>
  page.getByRole("group", { name, exact: true }).getByTestId("value").textContent();

const row = (page: Page, table: string, text: string): Locator =>
  page.getByRole("table", { name: table, exact: true }).getByRole("row").filter({ hasText: text });

test("a tenant's overview shows its traffic, a mistyped consumer and its problems", async () => {
  const visitor = await Visitor.at(testbed);
  const { page } = visitor;
  await visitor.signIn(testbed.server.apiKey);
  const totals = await Promise.all(["Claims", "Granted", "Duplicates", "Problems"].map((name) => tile(page, name)));
  expect(totals).toEqual(["7", "3", "3", "1"]);
  expect(await row(page, "Consumers", "Undeclared").getByRole("link").allTextContents()).toEqual(["inventroy"]);

  const chart = page.getByRole("figure", { name: "Problems by decision" });
  await chart.locator(".recharts-bar-rectangle path").hover();
  expect(await chart.getByRole("status").textContent()).toMatch(/\d\d:\d\d – \d\d:\d\d.*Mismatch1$/);

  await page.getByRole("radiogroup", { name: "Time range" }).getByText("30d").click();
  await page.getByRole("link", { name: "inventroy" }).click();
  await page.waitForURL(/range=30d&consumer=inventroy/);
  await page.reload();
  expect(await tile(page, "Claims")).toBe("1");
  await page.getByRole("button", { name: /^Consumer:/ }).click();

  const problem = row(page, "Recent problems", "Mismatch");
  // The event ID and the worker's name are both markup, which must appear as text.
  expect(await problem.textContent()).toContain(`${markup}inventory · ${markup}`);
  await problem.getByRole("link").click();
  await page.waitForURL((url) => url.pathname.endsWith("/events") && url.searchParams.get("id") === markup);
  await visitor.expectNoErrorsAndClose();
});

test("the bootstrap key's first page has no error, and exports monthly usage", async () => {
  const visitor = await Visitor.at(testbed);
  const { page } = visitor;
  const failures: string[] = [];
  page.on("response", (response) => {
    if (response.url().includes("/api/") && !response.ok()) failures.push(response.url());
  });
  await visitor.signIn(bootstrapKey);
  expect(await tile(page, "Claims")).toBe("7");
  await row(page, "Tenants", "idle").waitFor();
  await row(page, "Store", "Healthy").waitFor();

  const month = await page.getByLabel("Month", { exact: true }).inputValue();
  const [download] = await Promise.all([page.waitForEvent("download"), page.getByRole("button", { name: "Export CSV" }).click()]);
  expect(download.suggestedFilename()).toBe(`warifu-usage-${month}.csv`);
    // Columns: month, tenant, all claims, granted, duplicate, in progress, attempt ended, mismatch and four other decisions.
  const [, ...lines] = (await readFile(await download.path(), "utf8")).trimEnd().split("\r\n");
  expect(lines.map((line) => line.split(",", 12).join())).toEqual([`${month},dev,7,3,3,0,0,1,0,0,0,0`, `${month},idle,0,0,0,0,0,0,0,0,0,0`]);
  // The previous month had no traffic.
  await page.getByLabel("Month", { exact: true }).selectOption({ index: 1 });
  await expect.poll(() => row(page, "Monthly usage", "dev").getByRole("cell").nth(1).textContent()).toBe("0");

  await row(page, "Tenants", "dev").getByRole("link").click();
  await row(page, "Consumers", "inventroy").waitFor();
  expect(await page.getByRole("alert").count()).toBe(0);
  expect(failures).toEqual([]);
  await visitor.expectNoErrorsAndClose();
});

// A restore mark records that the store was restored from a backup. It is open until an operator accepts the loss of records.
test("an open restore mark shows a banner, and the pages stay accessible with it", async () => {
  await testbed.api(bootstrapKey).platform.markRestored({ change: change() });
  const visitor = await Visitor.at(testbed);
  const { page } = visitor;
  await visitor.signIn(await testbed.platformKey());
  await page.getByRole("alert", { name: "Restore not yet accepted" }).waitFor();
  for (const width of [1280, 390]) {
    await page.setViewportSize({ width, height: 800 });
    for (const view of ["overview", "overview?tenant=dev"]) await expectAccessible(visitor, view, `restore-${width}`);
  }
  await visitor.expectNoErrorsAndClose();
});
