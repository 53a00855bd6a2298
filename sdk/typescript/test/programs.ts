/** Builds the Go programs that tests run, from this repository's current source. */

import { execFileSync } from "node:child_process";
import { existsSync, linkSync, mkdirSync, renameSync, rmSync } from "node:fs";
import { basename, join } from "node:path";
import process from "node:process";
import { fileURLToPath } from "node:url";

export const serverPackage = "./cmd/warifu";
/** The Go counterparts that the integration tier compares the SDK with. */
export const peerPackages = [
  "./sdk/typescript/test/orm/gooutbox",
  "./sdk/typescript/test/pg/goworker",
  "./sdk/vectors/run",
  "./sdk/vectors/testclient",
] as const;

/** The Go server for the HTTP cases. It is a separate module, because it imports Echo and Gin. */
export const httpModule = "./sdk/go/idemhttp/conformance";

type NameOf<P extends string> = P extends `${string}/${infer Rest}` ? NameOf<Rest> : P;
type Package = typeof serverPackage | typeof httpModule | (typeof peerPackages)[number];
export type ProgramName = NameOf<Package>;

/** Where the Go module is. */
export const moduleFolder = fileURLToPath(new URL("../../../", import.meta.url));
const cache = fileURLToPath(new URL("../node_modules/.cache/warifu/", import.meta.url));

/**
 * Builds the packages with one command. The output directory starts with hard links to the cached programs, so Go does not
 * link those that are up to date.
 * Files are replaced by renaming and never written in place, so concurrent runs do not interfere.
 */
export function buildPrograms(packages: readonly Package[], module = "."): void {
  const next = join(cache, `next-${String(process.pid)}`);
  mkdirSync(next, { recursive: true });
  const names = packages.map((p) => basename(p));
  try {
    for (const name of names) {
      if (existsSync(join(cache, name))) linkSync(join(cache, name), join(next, name));
    }
    const args = ["build", "-buildvcs=false", "-o", `${next}/`, ...packages.map((p) => join(moduleFolder, p))];
    execFileSync("go", args, { cwd: join(moduleFolder, module), stdio: ["ignore", "inherit", "inherit"] });
    for (const name of names) renameSync(join(next, name), join(cache, name));
  } finally {
    rmSync(next, { recursive: true, force: true });
  }
}

/** Returns the path of a program that the global setup built. */
export function programOf(name: ProgramName): string {
  const path = join(cache, name);
  if (!existsSync(path)) throw new Error(`${name} is not built: vitest's globalSetup is missing`);
  return path;
}
