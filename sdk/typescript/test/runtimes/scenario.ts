/** What the tests of every runtime share: a real server, and the output that program.js must produce. */

import { execFile } from "node:child_process";
import { join } from "node:path";
import { promisify } from "node:util";
import { beforeAll } from "vitest";
import { type DevServer, startDev } from "../../src/testing/dev.js";
import { mustBeBuilt, root } from "../built.js";
import { tapStreams } from "../stream-tap.js";
import { waitUntil } from "../time.js";

const run = promisify(execFile);
export const runtimesDirectory = join(root, "test/runtimes");

export const expectedOutput = [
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

export const settings = (name: string) => ({ url: server.url, apiKey: server.apiKey, name });

/** Runs program.js in a command-line runtime and returns its output lines. */
export async function runCommand(name: string, program: string, args: readonly string[]): Promise<string[]> {
  const { stdout } = await run(
    program, [...args, join(runtimesDirectory, "command.js"), JSON.stringify(settings(name))], { cwd: runtimesDirectory },
  );
  return stdout.trimEnd().split("\n");
}

/** Runs streams.js until it has sent pairs on a stream, and returns its output. */
export async function runOnStreams(name: string, program: string, args: readonly string[]): Promise<string> {
  await using tap = await tapStreams(server.url);
  const running = run(
    program,
    [...args, join(runtimesDirectory, "streams.js"), JSON.stringify({ ...settings(name), url: tap.url })],
    { cwd: runtimesDirectory },
  );
  const paired = waitUntil(() => tap.pairs >= 10 || running.child.exitCode !== null);
  await Promise.race([running, paired]).finally(() => running.child.stdin?.end());
  const { stdout, stderr } = await running;
  return stdout + stderr;
}
