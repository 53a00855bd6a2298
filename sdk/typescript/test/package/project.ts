/** An empty application project to install the package into. */

import { execFile } from "node:child_process";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";
import { promisify } from "node:util";
import { expect, test } from "vitest";
import { startDev } from "../../src/testing/dev.js";

const exec = promisify(execFile);

export interface Project extends AsyncDisposable {
  readonly folder: string;
  /** Runs `npm install` for one package. */
  install(spec: string): Promise<void>;
  write(name: string, text: string): Promise<void>;
  /** Runs a program in the folder and returns what it printed; throws when it fails. */
  run(program: string, args: readonly string[], env?: Readonly<Record<string, string>>): Promise<string>;
}

export async function newProject(): Promise<Project> {
  const folder = await mkdtemp(join(tmpdir(), "warifu-package-"));
  const run: Project["run"] = async (program, args, env = {}) => {
    try {
      const { stdout } = await exec(program, args, { cwd: folder, env: { ...process.env, ...env } });
      return stdout;
    } catch (error) {
      // Include the output, which explains the failure.
      const { stdout, stderr } = error as { stdout?: string; stderr?: string };
      throw new Error(`${program} ${args.join(" ")}:\n${stdout ?? ""}${stderr ?? ""}`, { cause: error });
    }
  };
  const write: Project["write"] = (name, text) => writeFile(join(folder, name), text);
  await write("package.json", '{ "name": "first", "private": true }\n');
  return {
    folder,
    install: async (spec) => {
      await run("npm", ["install", spec, "--prefer-offline", "--no-audit", "--no-fund"]);
    },
    write,
    run,
    [Symbol.asyncDispose]: () => rm(folder, { recursive: true, force: true }),
  };
}

/** Declares the tests that every installed copy must pass. */
export function claimAndReplayTests(project: () => Project): void {
  test.each([
    ["import", "replay.mjs", 'import { createClient, textOf } from "@warifu/client";'],
    ["require", "replay.cjs", 'const { createClient, textOf } = require("@warifu/client");'],
  ])("claims and replays against a real server, loaded by %s", async (_, file, load) => {
    await using server = await startDev();
    await project().write(file, load + claimAndReplay);
    const output = await project().run(process.execPath, [file], { WARIFU_URL: server.url, WARIFU_API_KEY: server.apiKey });
    expect(output).toBe("GRANTED first\nDUPLICATE first\n");
  });
}

const claimAndReplay = `
(async () => {
  for (const body of ["first", "second"]) {
    const client = createClient();
    const result = await client.do({ consumer: "inventory", id: "order-1" }, () => ({ body }));
    console.log(result.decision, textOf(result.stored));
    await client.close();
  }
})();
`;
