import { beforeAll, describe, expect, test } from "vitest";
import { Outcome } from "../../src/gen/warifu/v1/claim_pb";
import { expectAccessible } from "./accessibility";
import { sendScenarios } from "./scenarios";
import { startTestbed, Visitor, type Testbed } from "./testbed";

let testbed: Testbed;
beforeAll(async () => {
  testbed = await startTestbed({ args: ["--public-path", "/a/warifu"] });
  const { claims } = testbed.api();
  for (let i = 0; i < 50; i++) {
    const attemptId = crypto.randomUUID();
    const { grant } = await claims.claim({ consumer: "orders", eventId: `order-${i}`, attemptId, lease: { seconds: 600n } });
    if (i % 2 === 0) {
      await claims.complete({
        consumer: "orders",
        eventId: `order-${i}`,
        attemptId,
        fence: grant?.fence ?? 0n,
        completion: { outcome: Outcome.SUCCEEDED },
      });
    }
  }
  await sendScenarios(testbed, (scenario) => ({ consumer: `story-${scenario}`, eventId: "story" }));
  return () => testbed.stop();
});

const views = [
  "overview",
  "playground",
  "capacity",
  "claims",
  "claims?consumer=orders&open=order-0&of=orders",
  "events?id=story",
  "events?id=unknown+",
  "in-doubt",
  "findings",
  "consumers",
  "consumers?name=loadtest",
  "keys",
  "groups",
  "sessions",
  "usage",
  "audit",
];
/** One docs page of each kind: a list, prose with code and tables, a reference and search results. */
const documents = ["", "build/policies", "reference/errors", "search?q=lease"];
const sizes = [
  { width: 1280, height: 800 },
  { width: 390, height: 844 },
] as const;

describe.each(sizes)("at $width pixels, under a path prefix", (size) => {
  test("every view passes the accessibility checks in light and dark mode", async () => {
    const visitor = await Visitor.at(testbed, `${testbed.server.url}/a/warifu/console/`, size);
    await visitor.signIn(testbed.server.apiKey);
    for (const view of views) {
      await expectAccessible(visitor, view, `${size.width}`);
    }
    await visitor.expectNoErrorsAndClose();
  });

  test("the navigation and a key's actions are on the screen", async () => {
    const visitor = await Visitor.at(testbed, `${testbed.server.url}/a/warifu/console/`, size);
    const { page } = visitor;
    await visitor.signIn(testbed.server.apiKey, "claims");
    if (size.width < 768) await page.getByRole("button", { name: "Navigation" }).click();
    await page.getByRole("link", { name: "API keys" }).click();
    for (const name of ["Rotate…", "Revoke…"]) {
      const box = await page.getByRole("button", { name }).first().boundingBox();
      expect(box === null ? Infinity : box.x + box.width, name).toBeLessThanOrEqual(size.width);
    }
    await visitor.expectNoErrorsAndClose();
  });

  test("the platform views and the docs pass the accessibility checks", async () => {
    const visitor = await Visitor.at(testbed, `${testbed.server.url}/a/warifu/console/`, size);
    await visitor.signIn(await testbed.platformKey());
    await visitor.page.getByRole("heading", { name: "Retention sweeps" }).waitFor();
    for (const view of ["overview", "tenants", "events?id=story", ...documents.map((page) => `../docs/${page}`)]) {
      await expectAccessible(visitor, view, `platform-${size.width}`);
    }
    await visitor.expectNoErrorsAndClose();
  });
});

test("the audit log's time range is kept in the URL", async () => {
  const visitor = await Visitor.at(testbed, `${testbed.server.url}/a/warifu/console/`);
  const { page } = visitor;
  await visitor.signIn(testbed.server.apiKey, "audit?days=30");
  const field = page.getByLabel("Time range").first();
  expect(await field.inputValue()).toBe("Last 30 days");
  await field.click();
  await page.getByRole("option", { name: "All time", exact: true }).click();
  await page.waitForURL(/days=all/);
  await visitor.expectNoErrorsAndClose();
});

test("the color scheme is applied before the application's scripts load", async () => {
  const visitor = await Visitor.at(testbed, `${testbed.server.url}/a/warifu/console/`);
  const { page } = visitor;
  await page.addInitScript(() => localStorage.setItem("mantine-color-scheme-value", "dark"));
  await page.route("**/assets/*.js", (route) => route.abort());
  await page.goto(visitor.base, { waitUntil: "domcontentloaded" });
  expect(await page.evaluate(() => document.documentElement.getAttribute("data-mantine-color-scheme"))).toBe("dark");
  await visitor.context.close(); // skips the error check, because the blocked scripts log errors
});

test("paused auto-refresh sends no request, even on focus or reconnect", async () => {
  const visitor = await Visitor.at(testbed, `${testbed.server.url}/a/warifu/console/`);
  const { page } = visitor;
  await page.addInitScript(() => localStorage.setItem("warifu-refresh", "5000"));
  await page.clock.install();
  await visitor.signIn(testbed.server.apiKey, "claims");
  await page.getByText("order-0", { exact: true }).waitFor();
  await Promise.all([page.waitForRequest(/ListClaims/), page.clock.runFor(5000)]); // the automatic refresh
  await page.keyboard.press("p");
  await page.getByRole("button", { name: "Auto-refresh: Paused" }).waitFor();
  const requests: string[] = [];
  page.on("request", (request) => requests.push(request.url()));
  // Requests are reported in order, so all earlier ones are known once this one has a response.
  const marker = `${visitor.base}icon.svg`;
  const flush = (): Promise<boolean> => page.evaluate(async (url) => (await fetch(url)).ok, marker);
  await flush();
  requests.length = 0;
  await page.evaluate(() => {
    window.dispatchEvent(new Event("focus"));
    document.dispatchEvent(new Event("visibilitychange"));
    window.dispatchEvent(new Event("online"));
  });
  await page.clock.runFor(6000); // longer than the refresh interval
  await flush();
  expect(requests).toEqual([marker]);
  await visitor.expectNoErrorsAndClose();
});

test("keyboard shortcuts select and open a claim, show help and run a command", async () => {
  const visitor = await Visitor.at(testbed, `${testbed.server.url}/a/warifu/console/`);
  const { page } = visitor;
  await visitor.signIn(testbed.server.apiKey, "claims");
  await page.getByText("order-0", { exact: true }).waitFor();
  await page.keyboard.press("j");
  await page.keyboard.press("j");
  expect(await page.locator('[role="row"][aria-selected="true"]').textContent()).toContain("order-1");
  await page.keyboard.press("Enter");
  await page.getByRole("dialog").waitFor();
  await page.keyboard.press("Escape");
  await page.getByRole("dialog").waitFor({ state: "detached" });
  await page.keyboard.press("?");
  await page.getByText("Show this list", { exact: true }).waitFor();
  await page.keyboard.press("Escape");
  await page.getByText("Show this list", { exact: true }).waitFor({ state: "detached" });
  await page.keyboard.press("Control+k");
  await page.getByRole("textbox", { name: "Command" }).or(page.getByLabel("Command")).first().fill("audit");
  await page.getByRole("button", { name: "Audit log" }).or(page.getByText("Audit log")).last().waitFor();
  await page.keyboard.press("Enter");
  await page.getByRole("heading", { name: "Audit log" }).waitFor();
  await visitor.expectNoErrorsAndClose();
});
