/** Makes existing tests import other versions of the SDK's peers and of the database libraries. */

import { readFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import type { Plugin } from "vite";

export function folderOf(folder: string): string {
  return fileURLToPath(new URL(folder, import.meta.url));
}

export function versionsOf(folder: string): Record<string, string> {
  const manifest = JSON.parse(readFileSync(join(folderOf(folder), "package.json"), "utf8")) as { dependencies: Record<string, string> };
  return manifest.dependencies;
}

/** Resolves each package that the folder's package.json lists, and Prisma's generated client, from that folder. */
export function resolveFrom(folder: string): Plugin {
  const names = Object.keys(versionsOf(folder));
  const manifest = join(folderOf(folder), "package.json");
  return {
    name: "versions",
    enforce: "pre",
    resolveId(source, _, options) {
      const isPrisma = source.endsWith("/generated/client.js") && names.includes("@prisma/client");
      if (!isPrisma && !names.some((name) => source === name || source.startsWith(`${name}/`))) return null;
      return this.resolve(isPrisma ? "./generated/client.ts" : source, manifest, { ...options, skipSelf: true });
    },
  };
}
