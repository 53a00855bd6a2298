/** Locates the executables of other runtimes. */

import { accessSync, constants, statSync } from "node:fs";
import { createRequire } from "node:module";
import { dirname, join } from "node:path";
import process from "node:process";

const require = createRequire(import.meta.url);

/**
 * Bun and Deno are npm packages whose executables are in a platform package. Install scripts do not run here, so the
 * executable is normally still there. If Bun's script has run, it has moved the executable.
 */
export function bun(): string {
  return firstExecutable([inPackage(`@oven/bun-${process.platform}-${arch()}`, "bin/bun"), inPackage("bun", "bin/bun.exe")]);
}

export function deno(): string {
  const libc = process.platform === "linux" ? "-glibc" : "";
  return firstExecutable([inPackage(`@deno/${process.platform}-${process.arch}${libc}`, "deno")]);
}

/** Debian's headless shell, or the browser that WARIFU_CHROMIUM names. */
export function chromium(): string {
  return firstExecutable([process.env["WARIFU_CHROMIUM"] ?? "/usr/lib/chromium/chromium-headless-shell"]);
}

function arch(): string {
  return process.arch === "arm64" ? "aarch64" : process.arch;
}

function inPackage(packageName: string, path: string): string {
  return join(dirname(require.resolve(`${packageName}/package.json`)), path);
}

function firstExecutable(paths: readonly string[]): string {
  const found = paths.find((path) => {
    try {
      accessSync(path, constants.X_OK);
      return statSync(path).size > 1000; // Bun's placeholder, before its install script runs, is only a few lines
    } catch {
      return false;
    }
  });
  if (found === undefined) throw new Error(`missing: ${paths.join(" or ")}; npm ci and .ci/install install them`);
  return found;
}
