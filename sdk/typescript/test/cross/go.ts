/** Runs the Go programs whose output the TypeScript SDK is compared with. */

import { spawn } from "node:child_process";
import { once } from "node:events";
import { text } from "node:stream/consumers";
import { moduleFolder, programOf, type ProgramName } from "../programs.js";

/** Runs a program with `input` on stdin and returns its stdout. It throws if the program fails. */
export async function runGo(name: ProgramName, args: readonly string[], input: string): Promise<string> {
  const child = spawn(programOf(name), args, { cwd: moduleFolder, stdio: ["pipe", "pipe", "pipe"] });
  const ended = once(child, "close"); // rejects if the program cannot start
  child.stdin.on("error", () => undefined); // the exit code reports an early exit
  child.stdin.end(input);
  const [output, errors] = await Promise.all([text(child.stdout), text(child.stderr), ended]);
  if (child.exitCode !== 0) throw new Error(`${name} ended with ${String(child.exitCode)}: ${errors}`);
  return output;
}
