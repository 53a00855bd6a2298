/** Projects with their own lock file, whose packages are too large for `make test`. */

import { execFile } from "node:child_process";
import { cp, mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { root } from "./built.js";

export interface Fixture {
  readonly folder: string;
  readonly remove: () => Promise<void>;
}

/** Copies a folder of the SDK to a temporary one, and installs its packages there. */
export async function installFixture(path: string, ...flags: readonly string[]): Promise<Fixture> {
  const folder = await mkdtemp(join(tmpdir(), "warifu-fixture-"));
  await cp(join(root, path), folder, { recursive: true });
  await promisify(execFile)("npm", ["ci", "--ignore-scripts", "--no-audit", "--prefer-offline", ...flags], { cwd: folder });
  return { folder, remove: () => rm(folder, { recursive: true }) };
}
