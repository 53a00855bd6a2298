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
import { runtimesDirectory, expectedOutput, runCommand, runOnStreams, settings } from "./scenario.js";
import { serveSite } from "./site.js";

// Nothing but what is installed, and the permissions that a client needs.
const denoArgs = [
  "run", "--no-prompt", "--cached-only", "--no-lock", "--node-modules-dir=manual", "--allow-net=127.0.0.1", "--allow-env", "--allow-read",
];
const commands: readonly (readonly [name: string, program: () => string, args: readonly string[]])[] = [
  ["bun", bun, ["--no-install"]],
  ["deno", deno, denoArgs],
];

// Each test runs a script of this directory in another runtime. `tapStreams` is a proxy that counts HTTP batches and WebSocket
// messages. `balance` is a proxy whose open connections can be frozen. Closing a script's stdin starts its last step.

test.concurrent.each(commands)("%s claims, completes and replays events", async (name, program, args) => {
  expect(await runCommand(name, program(), args)).toEqual(expectedOutput);
});

test.concurrent.each(commands)("%s uses streams, and exits when they are idle", async (name, program, args) => {
  expect(await runOnStreams(name, program(), args)).toBe("idle\n");
});

test.concurrent.each(commands)("%s reconnects when its connections to a server freeze", async (name, program, args) => {
  using balancer = await balance(settings(name).url);
  const config = JSON.stringify({ ...settings(name), url: balancer.url });
  const running = promisify(execFile)(
    program(), [...args, join(runtimesDirectory, "frozen.js"), config], { cwd: runtimesDirectory },
  );
  running.child.stdout?.once("data", () => {
    balancer.freeze();
    running.child.stdin?.end();
  });
  // frozen.js looks up an unknown event after the freeze, which succeeds only on a new connection.
  expect((await running).stdout).toBe("connected\nABSENT\n");
});

test.concurrent.each(commands)("%s exits after close although its stream is frozen", async (name, program, args) => {
  await using tap = await tapStreams(settings(name).url);
  using balancer = await balance(tap.url);
  const config = JSON.stringify({ ...settings(name), url: balancer.url });
  const running = promisify(execFile)(
    program(), [...args, join(runtimesDirectory, "frozen-stream.js"), config], { cwd: runtimesDirectory, timeout: 30_000 },
  );
  await Promise.race([running, waitUntil(() => tap.messages >= 10)]);
  balancer.freeze();
  running.child.stdin?.end();
  expect((await running).stdout).toBe("closed\n");
});

test.concurrent("deno stays on HTTP without the permission that ws needs, and warns once", async () => {
  await using tap = await tapStreams(settings("deno").url);
  const args = denoArgs.filter((arg) => arg !== "--allow-env");
  const config = JSON.stringify({ ...settings("deno-without-env"), url: tap.url });
  const running = promisify(execFile)(
    deno(), [...args, join(runtimesDirectory, "streams.js"), config], { cwd: runtimesDirectory },
  );
  await Promise.race([running, waitUntil(() => tap.batches >= 100)]);
  running.child.stdin?.end();
  expect((await running).stderr.match(/needs --allow-env=WS_NO_BUFFER_UTIL/g)).toHaveLength(1);
  expect(tap.upgrades).toBe(0);
});

test.concurrent("bun sends the same content types with the middleware, and in a replay", async () => {
  const args = ["--no-install", join(runtimesDirectory, "content-types.js"), JSON.stringify(settings("bun"))];
  const received = JSON.parse(
    (await promisify(execFile)(bun(), args, { cwd: runtimesDirectory })).stdout,
  ) as Record<string, string[]>;
  // For each kind of body, the script lists the response without the middleware, and then those with it.
  expect(received["text"]![0]).toBe("200 text/plain;charset=utf-8 4");
  for (const [kind, [bare, ...wrapped]] of Object.entries(received)) expect(new Set(wrapped), kind).toEqual(new Set([bare]));
});

test.concurrent("Chromium claims, completes and replays events in a page and in a web worker", async () => {
  await using site = await serveSite(await bundled(join(runtimesDirectory, "browser.js")), settings("site").url);
  await using browser = await browsers.launch({
    executablePath: chromium(),
    args: ["--no-sandbox", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync"],
  });
  const page = await browser.newPage();
  const consoleOutput: string[] = [];
  page.on("pageerror", (error) => consoleOutput.push(error.message));
  page.on("console", (message) => consoleOutput.push(message.text()));
  await page.goto(site.url, { waitUntil: "load", timeout: hangTimeoutMs });
  for (const entryPoint of ["inPage", "inWorker"]) {
    const output = await page.evaluate(
      // browser.js defines these functions in the page.
      ([name, config]) => (globalThis as unknown as Record<string, (config: object) => Promise<string[]>>)[name]!(config),
      [entryPoint, { ...settings(entryPoint), url: site.url }] as const,
    );
    expect(output, entryPoint).toEqual(expectedOutput);
  }
  expect(consoleOutput).toEqual([]);
});

/** Bundles `entry` for the browser, without polyfills for Node modules. */
async function bundled(entry: string): Promise<string> {
  const bundle = await rolldown({ input: entry, platform: "browser" });
  const { output } = await bundle.generate({ format: "esm", minify: true, codeSplitting: false });
  await bundle.close();
  return output[0].code;
}
