import { type Page } from "playwright-core";
import { hangTimeoutMs } from "../../../../../sdk/typescript/test/time";
import { Visitor, type Testbed } from "./testbed";

/** The number of claims that the console requests at a time. */
export const pageSize = 200;
/** Bounds each wait inside the page, where Playwright's own timeouts do not apply. */
export const waitTimeoutMs = hangTimeoutMs;

export const eventId = (index: number): string => `event-${String(index).padStart(6, "0")}`;

/** Stores `count` claims in progress for the consumer "many". The count is a multiple of `pageSize`. */
export async function seedClaims(testbed: Testbed, count: number): Promise<void> {
  const { claims } = testbed.api();
  for (let from = 0; from < count; from += pageSize) {
    const items = Array.from({ length: pageSize }, (_, i) => ({
      consumer: "many",
      eventId: eventId(from + i),
      attemptId: crypto.randomUUID(),
      lease: { seconds: 3600n },
    }));
    await claims.batchClaim({ items });
  }
}

/** Opens the list with auto-refresh off. `requests` counts the ListClaims calls so far. */
export async function openList(testbed: Testbed): Promise<{ visitor: Visitor; requests: () => number }> {
  const visitor = await Visitor.at(testbed);
  const { page } = visitor;
  let requests = 0;
  page.on("request", (request) => {
    if (request.url().endsWith("/ListClaims")) requests++;
  });
  await page.addInitScript(() => localStorage.setItem("warifu-refresh", "0"));
  await visitor.signIn(testbed.server.apiKey, "claims");
  await page.getByText(eventId(0), { exact: true }).waitFor();
  return { visitor, requests: () => requests };
}

/** Scrolls down until the list holds `count` claims. It fails if no page arrives within `waitTimeoutMs`. */
export function loadClaims(page: Page, count: number): Promise<void> {
  return page.locator("[data-claims]").evaluate(
    async (list, [count, timeoutMs]) => {
      const loaded = (): number => Number(list.getAttribute("aria-rowcount")) - 1;
      while (loaded() < count) {
        const before = loaded();
        const deadline = performance.now() + timeoutMs;
        while (loaded() === before) {
          if (performance.now() > deadline) throw new Error(`the list stopped at ${before} of ${count} claims`);
          list.scrollTop = list.scrollHeight;
          await new Promise(requestAnimationFrame);
        }
      }
    },
    [count, waitTimeoutMs] as const,
  );
}
