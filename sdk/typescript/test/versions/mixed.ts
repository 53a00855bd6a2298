/** Makes existing tests mix two versions of the package, as an application does whose libraries pin different ones. */

import { mkdtempSync, realpathSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";
import type { Plugin } from "vite";
import { extractRelease } from "../package/git.js";

let folder: string | undefined;

function releasedSource(): string {
  if (folder === undefined) {
    const created = realpathSync(mkdtempSync(join(tmpdir(), "warifu-released-")));
    process.once("exit", () => { rmSync(created, { recursive: true }); });
    extractRelease(created);
    folder = created;
  }
  return join(folder, "src");
}

/** Loads these modules of src from the released commit, where a test or the entry point `consumer` imports them. */
export function resolveReleased(modules: readonly string[]): Plugin {
  return {
    name: "released",
    enforce: "pre",
    resolveId(source, importer = "") {
      const module = modules.find((name) => source.endsWith(`/${name}.js`));
      const isPublic = importer.endsWith("/src/consumer.ts") || importer.endsWith(".test.ts");
      return module !== undefined && isPublic ? join(releasedSource(), `${module}.ts`) : null;
    },
  };
}
