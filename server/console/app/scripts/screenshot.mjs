// Takes the screenshots in docs/images. Run `warifu dev --demo` for 15 minutes to fill the charts, then:
//
//   npm run screenshot -- /path/to/warifu-data/dev.key [http://127.0.0.1:8080]
import { readFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { chromium } from "playwright-core";

const [keyFile, url = "http://127.0.0.1:8080"] = process.argv.slice(2);
if (keyFile === undefined) throw new Error("usage: npm run screenshot -- KEY_FILE [SERVER_URL]");
const key = readFileSync(keyFile, "utf8").trim();

async function capture(page, name) {
  const path = fileURLToPath(new URL(`../../../../docs/images/${name}.png`, import.meta.url));
  await page.mouse.move(0, 0);
  await page.setViewportSize({ width: 1280, height: 600 });
  await page.setViewportSize({ width: 1280, height: await page.evaluate(() => document.documentElement.scrollHeight) });
  await page.screenshot({ path, animations: "disabled" });
  console.log(`wrote ${path}`);
}

const browser = await chromium.launch({
  executablePath: process.env.WARIFU_CHROMIUM ?? "/usr/lib/chromium/chromium-headless-shell",
  args: ["--disable-lcd-text"],
});
try {
  const page = await browser.newPage({ viewport: { width: 1280, height: 800 }, colorScheme: "light" });
  page.setDefaultTimeout(120_000);
  await page.goto(`${url}/console/overview`);
  await page.getByLabel("API key").fill(key);
  await page.getByRole("button", { name: "Sign in", exact: true }).click();
  await page.getByRole("figure", { name: "Claims by decision" }).getByRole("application").waitFor();
  await page.getByRole("table", { name: "Recent problems" }).waitFor();
  await capture(page, "console");
  await page.goto(`${url}/console/events?id=order-4711`);
  await page.getByRole("listitem").filter({ hasText: "Attempt 1" }).first().waitFor();
  await capture(page, "event-history");
} finally {
  await browser.close();
}
