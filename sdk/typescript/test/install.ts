/** Installs projects with their own lock file, whose packages are too large for `make test`. */

import { execFile } from "node:child_process";
import { statSync } from "node:fs";
import { cp, mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { root } from "./built.js";

/** Installs a folder's packages, unless its installation is newer than its lock file. */
export async function install(folder: string, ...flags: readonly string[]): Promise<void> {
  const changedAt = (name: string): number => statSync(join(folder, name), { throwIfNoEntry: false })?.mtimeMs ?? 0;
  if (changedAt("node_modules/.package-lock.json") >= changedAt("package-lock.json")) return;
  const common = ["--ignore-scripts", "--legacy-peer-deps", "--prefer-offline", "--no-audit", "--no-fund"];
  await promisify(execFile)("npm", ["ci", ...common, ...flags], { cwd: folder });
}

export interface Fixture {
  readonly folder: string;
  readonly remove: () => Promise<void>;
}

/** Installs a temporary copy of a folder of the SDK, for a test that writes there. */
export async function installFixture(path: string, ...flags: readonly string[]): Promise<Fixture> {
  const folder = await mkdtemp(join(tmpdir(), "warifu-fixture-"));
  await cp(join(root, path), folder, { recursive: true, filter: (source) => source !== join(root, path, "node_modules") });
  await install(folder, ...flags);
  return { folder, remove: () => rm(folder, { recursive: true }) };
}
