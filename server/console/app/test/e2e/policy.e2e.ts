import { type Locator, type Page } from "playwright-core";
import { beforeAll, expect, test } from "vitest";
import { fields } from "../../src/consumers/policy-draft";
import { Outcome } from "../../src/gen/warifu/v1/claim_pb";
import { expectAccessible } from "./accessibility";
import { startTestbed, Visitor, type Testbed } from "./testbed";

let testbed: Testbed;
beforeAll(async () => {
  testbed = await startTestbed();
  const { tenant, claims } = testbed.api();
  const change = { reason: "a test" };
  await tenant.putConsumer({ name: "plain", change });
  // "spelled-out" sets two advanced settings to their default values. "sliding" changes one.
  await tenant.putConsumer({ name: "spelled-out", policy: { leaseMax: { seconds: 86_400n }, resultBytesMax: 262_144 }, change });
  await tenant.putConsumer({ name: "sliding", policy: { sliding: true }, change });
  // The second claim is the one redelivery that the preview counts.
  for (let i = 0; i < 2; i++) {
    await claims.claim({ consumer: "plain", eventId: "e", attemptId: crypto.randomUUID(), record: { outcome: Outcome.SUCCEEDED } });
  }
  return () => testbed.stop();
});

async function openPolicy(consumer: string): Promise<Visitor> {
  const visitor = await Visitor.at(testbed, undefined, { width: 1280, height: 1400 });
  await visitor.signIn(testbed.server.apiKey);
  await visitor.page.goto(`${visitor.base}consumers?name=${consumer}`);
  return visitor;
}

const advancedToggle = (page: Page): Locator => page.getByRole("button", { name: "Advanced settings" });
const isOpen = async (page: Page): Promise<boolean> => (await advancedToggle(page).getAttribute("aria-expanded")) === "true";

async function preview(page: Page): Promise<void> {
  await page.getByRole("button", { name: "Review changes…" }).click();
  await page.getByLabel("Reason").fill("a test");
  await page.getByRole("button", { name: "Preview impact" }).click();
}

test("a screen reader gets a name and a description for each setting", async () => {
  const visitor = await openPolicy("sliding");
  await expectAccessible(visitor, "consumers?name=sliding", "wide");
  const session = await visitor.context.newCDPSession(visitor.page);
  const { nodes } = await session.send("Accessibility.getFullAXTree");
  // Text of more than 30 characters counts as a description.
  const described = nodes.filter((node) => String(node.description?.value ?? "").length > 30).map((node) => String(node.name?.value));
  expect(described).toEqual(expect.arrayContaining(Object.values(fields).map(([label]) => label)));
  await visitor.expectNoErrorsAndClose();
});

test.for([
  ["plain", false],
  ["spelled-out", false],
  ["sliding", true],
] as const)("advanced settings start expanded only if one differs from its default: %s, %s", async ([consumer, open]) => {
  const visitor = await openPolicy(consumer);
  expect(await isOpen(visitor.page)).toBe(open);
  expect(await visitor.page.getByLabel("Maximum lease").count()).toBe(open ? 1 : 0);
  await visitor.screenshot(`policy-${consumer}`);
  await visitor.expectNoErrorsAndClose();
});

test("an error in an advanced setting is never hidden in the collapsed section", async () => {
  const visitor = await openPolicy("plain");
  const { page } = visitor;
  // The section cannot be collapsed while one of its fields is invalid.
  await advancedToggle(page).click();
  await page.getByLabel("Maximum lease").fill("soon");
  await advancedToggle(page).click({ force: true });
  expect(await isOpen(page)).toBe(true);
  await page.getByLabel("Maximum lease").fill("");
  expect(await isOpen(page)).toBe(true);
  await advancedToggle(page).click();

  // The server's error about an advanced setting expands the section again.
  await page.getByLabel("Default lease").fill("2d");
  await preview(page);
  await page.getByText("default lease 2d is not within 1s-1d").waitFor();
  await page.getByRole("button", { name: "Cancel" }).click();
  expect(visitor.errors.splice(0)).toEqual([expect.stringContaining("status of 400")]);
  expect(await isOpen(page)).toBe(true);
  await advancedToggle(page).click();

  // HOLD and FAIL_OPEN conflict unless an advanced setting accepts the risk, so the page shows that setting.
  for (const [name, option] of [["On lease expiry", "HOLD"], ["On outage", "FAIL_OPEN"]] as const) {
    await page.getByRole("combobox", { name }).click();
    await page.getByRole("option", { name: option }).click();
  }
  await page.getByText("Turn this on, or choose").waitFor();
  await visitor.screenshot("policy-conflict");
  await visitor.expectNoErrorsAndClose();
});

test("the preview spells out durations and counts", async () => {
  const visitor = await openPolicy("plain");
  const { page } = visitor;
  await page.getByLabel("Redelivery window").fill("7d");
  await preview(page);
  const impact = await page.getByRole("alert").filter({ hasText: "Impact on stored claims" }).textContent();
  expect(impact).toContain("from 2d to 14d"); // the retention defaults to twice the window
  expect(impact).toMatch(/Of 1 redelivery observed .* window of 7d/);
  await visitor.screenshot("policy-preview");
  await visitor.expectNoErrorsAndClose();
});
