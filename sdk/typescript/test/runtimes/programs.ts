/** Where the programs of other runtimes are. */

import { accessSync, constants, statSync } from "node:fs";
import { createRequire } from "node:module";
import { dirname, join } from "node:path";
import process from "node:process";

const require = createRequire(import.meta.url);

/**
 * Bun and Deno come as npm packages, which bring the program in a package of the platform's.
 * Scripts of packages are not run here, so it is where it was unpacked; where they were run,
 * Bun's moved it.
 */
export function bun(): string {
  return program([beside(`@oven/bun-${process.platform}-${arch()}`, "bin/bun"), beside("bun", "bin/bun.exe")]);
}

export function deno(): string {
  const libc = process.platform === "linux" ? "-glibc" : "";
  return program([beside(`@deno/${process.platform}-${process.arch}${libc}`, "deno")]);
}

/** Debian's headless shell, or the browser that WARIFU_CHROMIUM names. */
export function chromium(): string {
  return program([process.env["WARIFU_CHROMIUM"] ?? "/usr/lib/chromium/chromium-headless-shell"]);
}

function arch(): string {
  return process.arch === "arm64" ? "aarch64" : process.arch;
}

function beside(packageName: string, path: string): string {
  return join(dirname(require.resolve(`${packageName}/package.json`)), path);
}

function program(paths: readonly string[]): string {
  const found = paths.find((path) => {
    try {
      accessSync(path, constants.X_OK);
      return statSync(path).size > 1000; // what stands in for Bun until its script has run is a few lines
    } catch {
      return false;
    }
  });
  if (found === undefined) throw new Error(`missing: ${paths.join(" or ")}; npm ci and .ci/install install them`);
  return found;
}
