/** Git repositories and archives for the release tests. */

import { execFileSync } from "node:child_process";
import { cpSync, existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import process from "node:process";
import { moduleFolder } from "../programs.js";

/** Without GIT_DIR and its relatives, which a hook would pass on and which would redirect every command. */
const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("GIT_")));

function git(cwd: string, ...args: readonly string[]): Buffer {
  return execFileSync("git", ["-c", "safe.directory=*", ...args], { cwd, env, maxBuffer: Infinity, stdio: "pipe" });
}

/** Commits the tracked files of the working tree, with uncommitted edits, to a new repository in `folder`. */
export function commitWorkingTree(folder: string): void {
  const tracked = git(moduleFolder, "ls-files", "-z").toString().split("\0");
  for (const path of tracked.filter((path) => path !== "" && existsSync(join(moduleFolder, path)))) {
    cpSync(join(moduleFolder, path), join(folder, path), { verbatimSymlinks: true });
  }
  git(folder, "init");
  git(folder, "add", "--all", "--force");
  git(folder, "-c", "user.name=test", "-c", "user.email=test@example.com", "commit", "--no-gpg-sign", "-m", "working tree");
}

/** Extracts sdk/typescript of the commit that deploy/release/released names into `folder`. */
export function extractRelease(folder: string): void {
  const commit = readFileSync(join(moduleFolder, "deploy/release/released"), "utf8").replace(/^#.*$/gm, "").trim();
  try {
    git(moduleFolder, "cat-file", "-e", `${commit}^{commit}`);
  } catch (cause) {
    throw new Error(`the released commit ${commit} is not in this clone; if it is shallow, run 'git fetch --unshallow'`, { cause });
  }
  const archive = git(moduleFolder, "archive", "--format=tar", `${commit}:sdk/typescript`);
  execFileSync("tar", ["-xf", "-", "-C", folder], { input: archive });
}
