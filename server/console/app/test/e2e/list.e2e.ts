// These tests count requests and rendered rows. list.bench.ts measures speed.

import { beforeAll, expect, test } from "vitest";
import { soak } from "../../../../../sdk/typescript/test/soak";
import { eventId, loadClaims, openList, pageSize, seedClaims } from "./list";
import { startTestbed, type Testbed } from "./testbed";

const total = soak(4000, 100_000);
const rowSelector = "[data-claims] [role=row][aria-selected]";

let testbed: Testbed;
beforeAll(async () => {
  testbed = await startTestbed();
  await seedClaims(testbed, total);
  return () => testbed.stop();
});

test("selecting and opening a claim does not reload the list", async () => {
  const { visitor, requests } = await openList(testbed);
  const { page } = visitor;
  await page.getByText(eventId(3), { exact: true }).click();
  await page.getByText("The next claim returns IN_PROGRESS").waitFor();
  await page.getByRole("dialog").getByRole("button", { name: "Close" }).click();
  await page.getByRole("dialog").waitFor({ state: "detached" });
  await page.locator("[data-claims]").press("j"); // selects the next row
  await page.getByRole("row", { name: eventId(4), selected: true }).waitFor();
  expect(requests()).toBe(1);
  await visitor.expectNoErrorsAndClose();
});

test("a search finds a claim that is not loaded with one request", async () => {
  const { visitor, requests } = await openList(testbed);
  const { page } = visitor;
  const wanted = eventId(total - 1);
  await page.getByLabel("Search", { exact: true }).fill(`consumer:many id:${wanted}`);
  await page.keyboard.press("Enter");
  await page.getByRole("row", { name: wanted }).waitFor();
  expect(await page.locator(rowSelector).count()).toBe(1);
  expect(requests()).toBe(2); // the first page and the search
  await visitor.expectNoErrorsAndClose();
});

test(`scrolling through ${total} claims requests each page once and renders only the visible rows`, async () => {
  const { visitor, requests } = await openList(testbed);
  const { page } = visitor;
  const rendered = page.locator(rowSelector);
  const renderedMax = 50; // the viewport and the overscan
  expect(await rendered.count()).toBeLessThan(renderedMax);

  await loadClaims(page, total);
  await page.locator("[data-claims]").evaluate((list) => (list.scrollTop = list.scrollHeight));
  await page.getByText(eventId(total - 1), { exact: true }).waitFor();
  expect(await rendered.count()).toBeLessThan(renderedMax);
  expect(requests()).toBe(total / pageSize);
  await visitor.expectNoErrorsAndClose();
});

test("loading the next page does not scroll back to the selected row", async () => {
  const { visitor } = await openList(testbed);
  const list = visitor.page.locator("[data-claims]");
  await list.press("j");
  await list.locator("[aria-selected=true]").waitFor();
  await loadClaims(visitor.page, 2 * pageSize);
  const top = await list.evaluate(async (frame) => {
    for (let i = 0; i < 10; i++) await new Promise(requestAnimationFrame);
    return frame.scrollTop;
  });
  expect(top).toBeGreaterThan(1000); // pixels; the selected row is at the top
  await visitor.expectNoErrorsAndClose();
});
