// Tests that a dialog does what the user confirmed, and no more.
import { type Page } from "playwright-core";
import { beforeAll, expect, test } from "vitest";
import { waitUntil } from "../../../../../sdk/typescript/test/time";
import { OnLeaseLoss, State } from "../../src/gen/warifu/v1/claim_pb";
import { startTestbed, Visitor, type Testbed } from "./testbed";

const change = { reason: "a test" };

let testbed: Testbed;
beforeAll(async () => {
  testbed = await startTestbed({ args: ["--tenant-webhook-allow-hosts", "127.0.0.1"] });
  return () => testbed.stop();
});

async function countInDoubt(consumer: string): Promise<number> {
  return (await testbed.api().admin.listClaims({ consumer, states: [State.IN_DOUBT] })).claims.length;
}

async function declareHold(name: string): Promise<void> {
  await testbed.api().tenant.putConsumer({ name, policy: { onLeaseLoss: OnLeaseLoss.HOLD, attemptsMax: 3 }, change });
}

/** Lets the leases of more events expire, until the consumer has `total` claims in doubt. */
async function fillInDoubt(consumer: string, total: number): Promise<void> {
  const before = await countInDoubt(consumer);
  const items = Array.from({ length: total - before }, (_, i) => (
    { consumer, eventId: `e${before + i}`, attemptId: crypto.randomUUID(), lease: { seconds: 1n } }
  ));
  await testbed.api().claims.batchClaim({ items });
  await waitUntil(async () => (await countInDoubt(consumer)) === total, 100);
}

const button = (page: Page, name: string) => page.getByRole("button", { name, exact: true });
const fillReason = (page: Page): Promise<void> => page.getByRole("dialog").getByLabel("Reason").fill("a test");

/** Double-clicks a button so slowly that the second click hits what has replaced it. */
async function doubleClick(page: Page, name: string, between: () => Promise<void>): Promise<void> {
  await button(page, name).click();
  await between();
  await page.mouse.down({ clickCount: 2 });
  await page.mouse.up({ clickCount: 2 });
}

test("retrying all that match releases only the counted claims", async () => {
  await declareHold("counted");
  await fillInDoubt("counted", 14);
  const visitor = await Visitor.at(testbed);
  const { page } = visitor;
  await visitor.signIn(testbed.server.apiKey, "claims?consumer=counted");
  await button(page, "Retry all that match…").click();
  await page.getByText("14 claims of counted").waitFor();
  await fillInDoubt("counted", 19);
  await fillReason(page);
  await button(page, "Retry all").click();
  await page.getByText("14 changed.").waitFor();
  expect(await countInDoubt("counted")).toBe(5);
  await visitor.expectNoErrorsAndClose();
});

test("a double-click resolves all selected claims, and leaves the outcome on the screen", async () => {
  await declareHold("clicked");
  await fillInDoubt("clicked", 10);
  const visitor = await Visitor.at(testbed);
  const { page } = visitor;
  await visitor.signIn(testbed.server.apiKey, "claims?consumer=clicked");
  for (let i = 0; i < 10; i++) await page.getByLabel(`Select e${i}`).check();
  await button(page, "Resolve all 10 selected…").click();
  await fillReason(page);
  await doubleClick(page, "Resolve all", () => page.getByText("10 changed.").waitFor());
  expect(await countInDoubt("clicked")).toBe(0);
  expect(await page.getByText("10 changed.").isVisible()).toBe(true);
  await visitor.expectNoErrorsAndClose();
});

test("a webhook reveals event IDs only after a warning, which a double-click does not skip", async () => {
  const visitor = await Visitor.at(testbed);
  const { page } = visitor;
  const api = testbed.api(await testbed.platformKey());
  await api.platform.createTenant({ name: "hooked", change }); // has no claims, so no message is sent
  await visitor.signIn(await testbed.platformKey(), "webhook?tenant=hooked");
  await button(page, "Add a webhook").click();
  await page.getByLabel("URL").fill(`${testbed.server.url}/hook`);
  await page.getByLabel("Leave event IDs").check();
  await fillReason(page);
  await button(page, "Save").click();
  await button(page, "Done").click();

  await button(page, "Edit…").click();
  await page.getByLabel("Leave event IDs").uncheck();
  await fillReason(page);
  await doubleClick(page, "Save", () => button(page, "Save anyway").hover());
  await page.getByText("Messages will include event IDs").waitFor();
  await button(page, "Save anyway").click();
  await page.getByText("gets messages without event IDs").waitFor({ state: "detached" });
  await visitor.expectNoErrorsAndClose();
});

test("a key for all tenants must be asked for", async () => {
  const visitor = await Visitor.at(testbed);
  const { page } = visitor;
  await visitor.signIn(await testbed.platformKey(), "keys");
  await button(page, "Create key").click();
  await page.getByLabel("read:").check();
  await fillReason(page);
  expect(await button(page, "Create").isDisabled()).toBe(true);
  await page.getByLabel("Create a key for all tenants").check();
  await doubleClick(page, "Create", () => button(page, "Done").hover());
  expect(await page.getByLabel("Secret").textContent()).toMatch(/^wf_/);
  await visitor.expectNoErrorsAndClose();
});

test("the secret of the session's rotated key stays after the session has ended", async () => {
  const { secret } = await testbed.api().tenant.createKey({ scopes: ["read", "admin:tenant"], change });
  const visitor = await Visitor.at(testbed);
  const { page } = visitor;
  await visitor.signIn(secret, "keys");
  await page.getByRole("row").filter({ hasText: "This session" }).getByRole("button", { name: "Rotate…" }).click();
  await page.getByRole("combobox", { name: "The old key" }).click();
  await page.getByRole("option", { name: "expires immediately" }).click();
  await fillReason(page);
  await button(page, "Rotate").click();
  await button(page, "Sign in").waitFor();
  await page.keyboard.press("Escape");
  const rotated = (await page.getByLabel("Secret").textContent()) ?? "";
  await visitor.screenshot("rotated");
  await button(page, "Done").click();
  await visitor.signIn(rotated, "keys");
  await visitor.expectNoErrorsAndClose();
});
