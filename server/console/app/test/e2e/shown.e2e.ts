import { beforeAll, describe, expect, test } from "vitest";
import { Outcome } from "../../src/gen/warifu/v1/claim_pb";
import { mustBeReadable } from "./readable";
import { sendStories } from "./stories";
import { newWorld, Visitor, type World } from "./world";

let world: World;
beforeAll(async () => {
  world = await newWorld({ args: ["--public-path", "/a/warifu"] });
  const { claims } = world.api();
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
  await sendStories(world, (story) => ({ consumer: `story-${story}`, eventId: "story" }));
  return () => world.stop();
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
/** One page of each kind: a list, prose with blocks and tables, a reference, what a search finds. */
const documents = ["", "policies", "reference/errors", "search?q=lease"];
const sizes = [
  { width: 1280, height: 800 },
  { width: 390, height: 844 },
] as const;

describe.each(sizes)("at $width pixels, below a path", (size) => {
  test("every view is readable in the light and in the dark", async () => {
    const visitor = await Visitor.at(world, `${world.server.url}/a/warifu/console/`, size);
    await visitor.signIn(world.server.apiKey);
    for (const view of views) {
      await mustBeReadable(visitor, view, `${size.width}`);
    }
    await visitor.leave();
  });

  test("the navigation and a key's actions are on the screen", async () => {
    const visitor = await Visitor.at(world, `${world.server.url}/a/warifu/console/`, size);
    const { page } = visitor;
    await visitor.signIn(world.server.apiKey, "claims");
    if (size.width < 768) await page.getByRole("button", { name: "Navigation" }).click();
    await page.getByRole("link", { name: "API keys" }).click();
    for (const name of ["Rotate…", "Revoke…"]) {
      const box = await page.getByRole("button", { name }).first().boundingBox();
      expect(box === null ? Infinity : box.x + box.width, name).toBeLessThanOrEqual(size.width);
    }
    await visitor.leave();
  });

  test("the platform's views and the documents are readable too", async () => {
    const visitor = await Visitor.at(world, `${world.server.url}/a/warifu/console/`, size);
    await visitor.signIn(await world.platformKey());
    await visitor.page.getByRole("heading", { name: "Retention sweeps" }).waitFor();
    for (const view of ["overview", "tenants", "events?id=story", ...documents.map((page) => `../docs/${page}`)]) {
      await mustBeReadable(visitor, view, `platform-${size.width}`);
    }
    await visitor.leave();
  });
});

test("the audit log's time is in its address", async () => {
  const visitor = await Visitor.at(world, `${world.server.url}/a/warifu/console/`);
  const { page } = visitor;
  await visitor.signIn(world.server.apiKey, "audit?days=30");
  const field = page.getByLabel("Time range").first();
  expect(await field.inputValue()).toBe("Last 30 days");
  await field.click();
  await page.getByRole("option", { name: "All time", exact: true }).click();
  await page.waitForURL(/days=all/);
  await visitor.leave();
});

test("light or dark is chosen before anything is drawn", async () => {
  const visitor = await Visitor.at(world, `${world.server.url}/a/warifu/console/`);
  const { page } = visitor;
  await page.addInitScript(() => localStorage.setItem("mantine-color-scheme-value", "dark"));
  await page.route("**/assets/*.js", (route) => route.abort());
  await page.goto(visitor.base, { waitUntil: "domcontentloaded" });
  expect(await page.evaluate(() => document.documentElement.getAttribute("data-mantine-color-scheme"))).toBe("dark");
  await visitor.context.close(); // its scripts were kept away, which it complains about
});

test("paused is paused, also when one comes back", async () => {
  const visitor = await Visitor.at(world, `${world.server.url}/a/warifu/console/`);
  const { page } = visitor;
  await page.addInitScript(() => localStorage.setItem("warifu-refresh", "5000"));
  await page.clock.install();
  await visitor.signIn(world.server.apiKey, "claims");
  await page.getByText("order-0", { exact: true }).waitFor();
  await Promise.all([page.waitForRequest(/ListClaims/), page.clock.runFor(5000)]); // by itself
  await page.keyboard.press("p");
  await page.getByRole("button", { name: "Auto-refresh: Paused" }).waitFor();
  const asked: string[] = [];
  page.on("request", (request) => asked.push(request.url()));
  // Requests are reported in order, so all earlier ones are known once this one has a response.
  const marker = `${visitor.base}icon.svg`;
  const flush = (): Promise<boolean> => page.evaluate(async (url) => (await fetch(url)).ok, marker);
  await flush();
  asked.length = 0;
  await page.evaluate(() => {
    window.dispatchEvent(new Event("focus"));
    document.dispatchEvent(new Event("visibilitychange"));
    window.dispatchEvent(new Event("online"));
  });
  await page.clock.runFor(6000); // longer than the refresh interval
  await flush();
  expect(asked).toEqual([marker]);
  await visitor.leave();
});

test("keys find the way", async () => {
  const visitor = await Visitor.at(world, `${world.server.url}/a/warifu/console/`);
  const { page } = visitor;
  await visitor.signIn(world.server.apiKey, "claims");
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
  await visitor.leave();
});
