import axe from "axe-core";
import { expect } from "vitest";
import { type Visitor } from "./testbed";

/** Checks a view in both colour schemes. Loading the page and axe costs more than a check, so both are loaded once. */
export async function expectAccessible(visitor: Visitor, view: string, variant: string): Promise<void> {
  const { page } = visitor;
  await page.goto(visitor.base + view, { waitUntil: "load" });
  await page.getByRole("heading", { level: 1 }).first().waitFor();
  await Promise.all([page.waitForLoadState("networkidle"), page.evaluate(`${axe.source}; undefined`)]);
  await page.getByLabel("Loading").first().waitFor({ state: "detached" });
  for (const colorScheme of ["light", "dark"] as const) {
    await page.emulateMedia({ colorScheme });
    // The console follows the media query by script, the documents by CSS.
    if (!view.startsWith("../docs/")) await page.locator(`html[data-mantine-color-scheme=${colorScheme}]`).waitFor();
    const violations = await page.evaluate(async (tags) => {
      // Contrast is measured on final colours.
      for (const animation of document.getAnimations()) if (animation instanceof CSSTransition) animation.finish();
      const injected = (window as unknown as { axe: typeof axe }).axe;
      const found = await injected.run({ runOnly: tags, resultTypes: ["violations"] });
      return found.violations.map((v) => `${v.id}: ${v.nodes.map((n) => n.html.slice(0, 160)).join(" | ")}`);
    }, ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "wcag22aa"]);
    expect.soft(violations, `${view}, ${colorScheme}`).toEqual([]);
    const wider = await page.evaluate(() => document.documentElement.scrollWidth - document.documentElement.clientWidth);
    expect.soft(wider, `${view} is wider than the window`).toBeLessThanOrEqual(0);
    await visitor.screenshot(`${view.replace(/\W+/g, "-")}-${variant}-${colorScheme}`);
  }
}
