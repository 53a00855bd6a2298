/** The built package in every kind of runtime, against a real server. Node comes first, and is what the others are held to. */

import { execFile } from "node:child_process";
import { join } from "node:path";
import { promisify } from "node:util";
import { Worker } from "node:worker_threads";
import { chromium as browsers } from "playwright-core";
import { rolldown } from "rolldown";
import { beforeAll, expect, test } from "vitest";
import { type DevServer, startDev } from "../../src/testing/dev.js";
import { mustBeBuilt, root } from "../built.js";
import { bun, chromium, deno } from "./programs.js";
import { serveSite } from "./site.js";

const run = promisify(execFile);
const here = join(root, "test/runtimes");

const lines = [
  "first: GRANTED, fence true",
  "while it works: IN_PROGRESS",
  "replay: DUPLICATE, reserved 3, text/plain, by the first",
  "do: GRANTED run 1, DUPLICATE run 1",
  "at once: 50 of 100 granted",
  "other content: GRANTED, MISMATCH",
  "no ID: true, INVALID, items[0].event_id",
  "aborted: CANCELED, enough",
];

let server: DevServer;
beforeAll(async () => {
  mustBeBuilt();
  server = await startDev();
  return () => server.stop();
});

const settings = (name: string) => ({ url: server.url, apiKey: server.apiKey, name });

const commands: readonly (readonly [name: string, program: () => string, args: readonly string[]])[] = [
  ["node", () => process.execPath, []],
  ["bun", bun, ["--no-install"]],
  // Nothing but what is installed, and the permissions that a client needs.
  [
    "deno",
    deno,
    ["run", "--no-prompt", "--cached-only", "--no-lock", "--node-modules-dir=manual", "--allow-net=127.0.0.1", "--allow-env", "--allow-read"],
  ],
];

test.concurrent.each(commands)("%s", async (name, program, args) => {
  const { stdout } = await run(program(), [...args, join(here, "command.js"), JSON.stringify(settings(name))], {
    cwd: here,
    timeout: 20_000,
  });
  expect(stdout.trimEnd().split("\n")).toEqual(lines);
});

test.concurrent("a thread of Node's", async () => {
  const worker = new Worker(join(here, "worker.js"), { workerData: settings("thread") });
  const said = await new Promise((resolve, reject) => worker.once("message", resolve).once("error", reject));
  expect(said).toEqual(lines);
});

test.concurrent("Chromium: a page, and a worker of it", async () => {
  await using site = await serveSite(await bundled(join(here, "browser.js")), server.url);
  await using browser = await browsers.launch({
    executablePath: chromium(),
    args: ["--no-sandbox", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync"],
  });
  const page = await browser.newPage();
  const faults: string[] = [];
  page.on("pageerror", (error) => faults.push(error.message));
  page.on("console", (message) => faults.push(message.text()));
  await page.goto(site.url, { waitUntil: "load" });
  for (const place of ["inPage", "inWorker"]) {
    const said = await page.evaluate(
      // The page's own functions, which are told the page's own address.
      ([name, given]) => (globalThis as unknown as Record<string, (given: object) => Promise<string[]>>)[name]!(given),
      [place, { ...settings(place), url: site.url }] as const,
    );
    expect(said, place).toEqual(lines);
  }
  expect(faults).toEqual([]);
});

/** One file with all that `entry` needs, and nothing put in the place of what only Node has. */
async function bundled(entry: string): Promise<string> {
  const bundle = await rolldown({ input: entry, platform: "browser" });
  const { output } = await bundle.generate({ format: "esm", minify: true, codeSplitting: false });
  await bundle.close();
  return output[0].code;
}
