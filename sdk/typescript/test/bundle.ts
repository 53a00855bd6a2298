import { fileURLToPath } from "node:url";
import { build } from "rolldown";

/** Bundles a TypeScript module and its imports into one file that a child Node process can load. */
export async function bundleForNode(source: URL, file: string): Promise<void> {
  await build({ input: fileURLToPath(source), platform: "node", output: { file, format: "esm", codeSplitting: false } });
}
