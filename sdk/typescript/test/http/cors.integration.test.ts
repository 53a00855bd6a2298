/** What a page on another origin can read in Chromium, with each framework's own CORS middleware. */

import { type Browser, chromium as browsers, type Page } from "playwright-core";
import { afterAll, beforeAll, describe, expect, it } from "vitest";
import { chromium } from "../runtimes/programs.js";
import { hangTimeoutMs } from "../time.js";
import { closeAll, middlewareOptions, serve } from "./apps.js";
import { deferred } from "./memory.js";
import { type Options, routedApps } from "./routed-apps.js";

let browser: Browser;
let shop: Page, admin: Page, otherOrigin: Page;

beforeAll(async () => {
  browser = await browsers.launch({ executablePath: chromium(), args: ["--no-sandbox", "--disable-gpu", "--disable-background-networking"] });
  const open = async (): Promise<Page> => {
    const page = await browser.newPage();
    await page.goto(await serve((_, response) => response.end("page")), { timeout: hangTimeoutMs });
    return page;
  };
  [shop, admin, otherOrigin] = await Promise.all([open(), open(), open()]);
});

afterAll(async () => {
  await browser.close();
  await closeAll();
});

function post(page: Page, api: string, content = "x", sent: Record<string, string> = { "Idempotency-Key": "k1" }) {
  return page.evaluate(async ([url, body, headers]) => {
    const response = await fetch(url, { method: "POST", body, headers, credentials: "include" }).catch(() => undefined);
    return response === undefined ? "blocked" : { status: response.status, ...Object.fromEntries(response.headers) };
  }, [`${api}/orders/1`, content, sent] as const);
}

describe.each(Object.entries(routedApps))("%s", (name, create) => {
  it.each(["before", "after"] as const)(
    "only allowed origins can read responses, replays and problems, with CORS mounted %s the middleware",
    async (mounted) => {
      const [entered, gate] = [deferred(), deferred()];
      const handle = async () => {
        entered.resolve();
        await gate.promise;
        return { status: 201, headers: { "X-Order": "7", "X-Internal": "1" } };
      };
      const shared: Options = middlewareOptions();
      // `shop` and `admin` are the allowed origins. The apps' CORS settings expose X-Order, but not X-Internal.
      const cors = { mounted, origin: [shop, admin].map((page) => new URL(page.url()).origin) };
      const api = await serve(await create(shared, handle, cors));
      const replica = await serve(await create(shared, handle, cors));
      // Hono's middleware overwrites the exposed names of a separate fetch handler.
      const eventIdHeader = name === "fetch" && mounted === "before"
        ? {}
        : { "idempotency-event-id": expect.any(String) as unknown };

      // A retry gets 409 while the first request runs, and other content under the same key gets 422.
      const first = post(shop, api);
      await entered.promise;
      expect(await post(shop, replica)).toMatchObject({ status: 409, ...eventIdHeader });
      gate.resolve();
      expect(await first).toMatchObject({ status: 201, "x-order": "7", ...eventIdHeader });
      expect(await post(shop, replica, "other")).toMatchObject({ status: 422, ...eventIdHeader });
      for (const page of [shop, admin]) {
        const replay = await post(page, replica);
        expect(replay).toMatchObject({ status: 201, "x-order": "7", ...eventIdHeader });
        expect(replay).not.toHaveProperty("x-internal");
      }
      // A request without a key needs no preflight, so only the headers of the 400 decide.
      expect(await post(shop, replica, "x", {})).toMatchObject({ status: 400 });
      expect(await post(otherOrigin, replica, "x", {})).toBe("blocked");
      expect(await post(otherOrigin, replica)).toBe("blocked");
    },
  );
});
