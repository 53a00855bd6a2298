/** Locates the built package, and checks that `npm run build` is up to date. */

import { existsSync, readdirSync, statSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";

/** The package's root directory. */
export const root = fileURLToPath(new URL("..", import.meta.url));

/** Throws if dist is stale, so that no test runs old code. */
export function mustBeBuilt(): void {
  const dist = join(root, "dist");
  const built = existsSync(dist) ? Math.min(...modificationTimes(dist)) : -Infinity;
  if (built < Math.max(...modificationTimes(join(root, "src")))) {
    throw new Error("dist is missing or older than src: run 'npm run build'");
  }
}

function modificationTimes(directory: string): number[] {
  return readdirSync(directory, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map(({ parentPath, name }) => statSync(join(parentPath, name)).mtimeMs);
}
