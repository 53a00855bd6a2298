/** The built package in Node, against a real server. */

import { execFile } from "node:child_process";
import { cp, mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";
import { promisify } from "node:util";
import { Worker } from "node:worker_threads";
import { expect, test } from "vitest";
import { root } from "../built.js";
import { runtimesDirectory, expectedOutput, runCommand, runOnStreams, settings } from "./scenario.js";

// `runCommand` runs program.js, which prints one line for each step of a scenario of claims, completions and replays.
test.concurrent("node claims, completes and replays events", async () => {
  expect(await runCommand("node", process.execPath, [])).toEqual(expectedOutput);
});

// streams.js runs events until they use a WebSocket stream. It prints "idle" if no socket or timer then holds the process.
test.concurrent("node uses streams, and an idle one does not keep it alive", async () => {
  expect(await runOnStreams("node", process.execPath, [])).toBe("idle\n");
});

test.concurrent.each(["index.mjs", "index.cjs"])("node loads no other package for %s", async (entry) => {
  const directory = await mkdtemp(join(tmpdir(), "warifu-dist-")); // it has no node_modules
  try {
    await cp(join(root, "dist"), directory, { recursive: true });
    const script = `import("./${entry}").then(({ createClient }) => console.log(typeof createClient))`;
    expect((await promisify(execFile)(process.execPath, ["--eval", script], { cwd: directory })).stdout).toBe("function\n");
  } finally {
    await rm(directory, { recursive: true });
  }
});

test.concurrent("a worker thread claims, completes and replays events", async () => {
  const worker = new Worker(join(runtimesDirectory, "worker.js"), { workerData: settings("thread") });
  const output = await new Promise((resolve, reject) => worker.once("message", resolve).once("error", reject));
  expect(output).toEqual(expectedOutput);
});
