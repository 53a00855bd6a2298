/** The built package in Bun, Deno and Chromium, against a real server. */

import { execFile } from "node:child_process";
import { join } from "node:path";
import { promisify } from "node:util";
import { chromium as browsers } from "playwright-core";
import { rolldown } from "rolldown";
import { expect, test } from "vitest";
import { balance } from "../balancer.js";
import { tapStreams } from "../stream-tap.js";
import { hangTimeoutMs, waitUntil } from "../time.js";
import { bun, chromium, deno } from "./programs.js";
import { here, lines, runCommand, runOnStreams, settings } from "./scenario.js";
import { serveSite } from "./site.js";

// Nothing but what is installed, and the permissions that a client needs.
const denoArgs = [
  "run", "--no-prompt", "--cached-only", "--no-lock", "--node-modules-dir=manual", "--allow-net=127.0.0.1", "--allow-env", "--allow-read",
];
const commands: readonly (readonly [name: string, program: () => string, args: readonly string[]])[] = [
  ["bun", bun, ["--no-install"]],
  ["deno", deno, denoArgs],
];

test.concurrent.each(commands)("%s", async (name, program, args) => {
  expect(await runCommand(name, program(), args)).toEqual(lines);
});

test.concurrent.each(commands)("%s uses streams, and exits when they are idle", async (name, program, args) => {
  expect(await runOnStreams(name, program(), args)).toBe("idle\n");
});

test.concurrent.each(commands)("%s leaves the connections of a frozen server", async (name, program, args) => {
  using balancer = await balance(settings(name).url);
  const given = JSON.stringify({ ...settings(name), url: balancer.url });
  const running = promisify(execFile)(program(), [...args, join(here, "frozen.js"), given], { cwd: here });
  running.child.stdout?.once("data", () => {
    balancer.freeze();
    running.child.stdin?.end();
  });
  expect((await running).stdout).toBe("connected\nABSENT\n");
});

test.concurrent.each(commands)("%s exits after close although its stream is frozen", async (name, program, args) => {
  await using tap = await tapStreams(settings(name).url);
  using balancer = await balance(tap.url);
  const given = JSON.stringify({ ...settings(name), url: balancer.url });
  const running = promisify(execFile)(program(), [...args, join(here, "frozen-stream.js"), given], { cwd: here, timeout: 30_000 });
  await Promise.race([running, waitUntil(() => tap.messages >= 10)]);
  balancer.freeze();
  running.child.stdin?.end();
  expect((await running).stdout).toBe("closed\n");
});

test.concurrent("deno stays on HTTP without the permission that ws needs, and says so", async () => {
  await using tap = await tapStreams(settings("deno").url);
  const args = denoArgs.filter((arg) => arg !== "--allow-env");
  const given = JSON.stringify({ ...settings("deno-without-env"), url: tap.url });
  const running = promisify(execFile)(deno(), [...args, join(here, "streams.js"), given], { cwd: here });
  await Promise.race([running, waitUntil(() => tap.batches >= 100)]);
  running.child.stdin?.end();
  expect((await running).stderr.match(/needs --allow-env=WS_NO_BUFFER_UTIL/g)).toHaveLength(1);
  expect(tap.upgrades).toBe(0);
});

test.concurrent("bun sends the same content types with the middleware, and in a replay", async () => {
  const args = ["--no-install", join(here, "content-types.js"), JSON.stringify(settings("bun"))];
  const received = JSON.parse((await promisify(execFile)(bun(), args, { cwd: here })).stdout) as Record<string, string[]>;
  expect(received["text"]![0]).toBe("200 text/plain;charset=utf-8 4");
  for (const [kind, [bare, ...wrapped]] of Object.entries(received)) expect(new Set(wrapped), kind).toEqual(new Set([bare]));
});

test.concurrent("Chromium: a page, and a worker of it", async () => {
  await using site = await serveSite(await bundled(join(here, "browser.js")), settings("site").url);
  await using browser = await browsers.launch({
    executablePath: chromium(),
    args: ["--no-sandbox", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync"],
  });
  const page = await browser.newPage();
  const faults: string[] = [];
  page.on("pageerror", (error) => faults.push(error.message));
  page.on("console", (message) => faults.push(message.text()));
  await page.goto(site.url, { waitUntil: "load", timeout: hangTimeoutMs });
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
