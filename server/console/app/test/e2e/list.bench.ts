// Compares the list of claims at two sizes, in alternating pairs after a warm-up.

import process from "node:process";
import { type Page } from "playwright-core";
import { onTestFinished, test } from "vitest";
import { eventId, loadClaims, openList, seedClaims, waitTimeoutMs } from "./list";
import { startTestbed } from "./testbed";

const [small, large] = [1000, 100_000];
const pairs = 5;

/** Performs an action and returns its duration in milliseconds. */
type Action = (page: Page, round: number) => Promise<number>;

/** Clicks `target`, or presses `key` on it, and waits for `until`. Timing in the page excludes Playwright's polling. */
function timed(page: Page, step: { target: string; key?: string; until: string }): Promise<number> {
  return page.locator(step.target).evaluate(
    async (element, [{ key, until }, timeoutMs]) => {
      const start = performance.now();
      const init = { bubbles: true, cancelable: true };
      element.dispatchEvent(key === undefined ? new MouseEvent("click", init) : new KeyboardEvent("keydown", { ...init, key }));
      do {
        if (performance.now() - start > timeoutMs) throw new Error(`${until} did not appear`);
        await new Promise(requestAnimationFrame);
      } while (document.querySelector(until) === null);
      return performance.now() - start;
    },
    [step, waitTimeoutMs] as const,
  );
}

const switchView: Action = async (page) => {
  const away = await timed(page, { target: 'nav a[href$="/usage"]', until: "main table" });
  const back = await timed(page, { target: 'nav a[href$="/claims"]', until: "#claim-0" });
  return (away + back) / 2;
};

const search: Action = async (page, round) => {
  await page.getByLabel("Search", { exact: true }).fill(`consumer:many id:${eventId(500 + round)}`);
  const took = await timed(page, { target: "[role=search] [type=submit]", until: '[data-claims][aria-rowcount="2"]' });
  await page.getByRole("button", { name: "Clear" }).click();
  await page.locator("#claim-1").waitFor();
  return took;
};

const scrollFrame: Action = (page) =>
  page.locator("[data-claims]").evaluate(async (list) => {
    const frames = 50;
    const start = performance.now();
    for (let i = frames - 1; i >= 0; i--) {
      list.scrollTop = i * 700; // about one viewport per frame, ending at the top
      await new Promise(requestAnimationFrame);
    }
    return (performance.now() - start) / frames;
  });

const nextRow: Action = (page, round) =>
  timed(page, { target: "[data-claims]", key: "j", until: `#claim-${round}[aria-selected=true]` });

const openClaim: Action = async (page, round) => {
  const took = await timed(page, { target: `#claim-${round}`, until: "[role=dialog] [role=tablist]" });
  await page.getByRole("dialog").getByRole("button", { name: "Close" }).click();
  await page.getByRole("dialog").waitFor({ state: "detached" });
  return took;
};

/** Formats the median and the range. */
function summary(values: readonly number[], digits: number): string {
  const sorted = values.toSorted((a, b) => a - b).map((value) => value.toFixed(digits));
  return `${sorted[Math.floor(sorted.length / 2)]} (${sorted[0]}–${sorted.at(-1)})`;
}

async function listOf(count: number): Promise<Page> {
  const testbed = await startTestbed();
  onTestFinished(() => testbed.stop());
  await seedClaims(testbed, count);
  return (await openList(testbed)).visitor.page;
}

test("the list of claims at two sizes", async () => {
  const [smallList, largeList] = [await listOf(small), await listOf(large)];
  const lines = [`| action | ${small} claims, ms | ${large} claims, ms | ratio |`, "|---|---|---|---|"];
  const compare = async (name: string, action: Action): Promise<void> => {
    const rounds: (readonly [number, number])[] = [];
    for (let round = 0; round <= pairs; round++) rounds.push([await action(smallList, round), await action(largeList, round)]);
    const column = (pick: (a: number, b: number) => number, digits: number): string =>
      summary(
        rounds.slice(1).map(([a, b]) => pick(a, b)),
        digits,
      );
    lines.push(`| ${name} | ${column((a) => a, 0)} | ${column((_, b) => b, 0)} | ${column((a, b) => b / a, 2)} |`);
  };

  await compare("switch view", switchView);
  await compare("search", search);
  await loadClaims(smallList, small);
  await loadClaims(largeList, large);
  await compare("scroll one frame, all rows loaded", scrollFrame);
  await compare("select the next row, all rows loaded", nextRow);
  await compare("open a claim, all rows loaded", openClaim);
  process.stdout.write(`${lines.join("\n")}\n`);
}, 900_000);
