import { readFileSync } from "node:fs";
import { join } from "node:path";

type Versions = Readonly<Record<string, string>>;
type EntryPoint = Readonly<Record<"import" | "require", { readonly types: string; readonly default: string }>>;

/** The fields of package.json that tests read. */
export interface Manifest {
  readonly [field: string]: unknown;
  readonly exports: Readonly<Record<string, EntryPoint | string>>;
  readonly dependencies: Versions;
  readonly peerDependencies: Versions;
  readonly peerDependenciesMeta: Readonly<Record<string, { readonly optional?: boolean }>>;
  readonly devDependencies: Versions;
}

export function manifestOf(folder: string): Manifest {
  return JSON.parse(readFileSync(join(folder, "package.json"), "utf8")) as Manifest;
}
