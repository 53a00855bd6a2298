/** The built package against the released commit: code for the release must keep working, apart from the listed breaks. */

import { execFileSync } from "node:child_process";
import { mkdtempSync, readFileSync, realpathSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";
import ts from "typescript";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { mustBeBuilt, root } from "../built.js";
import { moduleFolder } from "../programs.js";
import { differencesFromList } from "./accepted-breaks.js";
import { breakingChanges, exportsOf } from "./breaking.js";
import { extractRelease } from "./git.js";
import { type Manifest, manifestOf } from "./manifest.js";

const options: ts.CompilerOptions = {
  target: ts.ScriptTarget.ES2022,
  lib: ["lib.es2022.d.ts", "lib.esnext.disposable.d.ts", "lib.dom.d.ts"],
  module: ts.ModuleKind.NodeNext,
  types: [],
  strict: true,
  exactOptionalPropertyTypes: true,
  skipLibCheck: true,
};

const folder = realpathSync(mkdtempSync(join(tmpdir(), "warifu-released-")));
afterAll(() => { rmSync(folder, { recursive: true }); });

describe("the release", () => {
  const current = manifestOf(root);
  let released: Manifest;
  /** The released source and the current declarations of each entry point. */
  const entries = new Map<string, readonly [string, string]>();
  let program: ts.Program;
  // Inside the current package, so that its name resolves to the build. The file exists only for the compiler.
  const consumer = join(root, "released-consumer.mts");

  beforeAll(async () => {
    mustBeBuilt();
    extractRelease(folder);
    symlinkSync(join(root, "node_modules"), join(folder, "node_modules"));
    released = manifestOf(folder);
    const config = (await import(join(folder, "tsdown.config.js"))) as { default: { entry: Record<string, string> } };
    for (const [name, source] of Object.entries(config.default.entry)) {
      const subpath = name === "index" ? "." : `./${name}`;
      const target = current.exports[subpath];
      if (typeof target === "object") entries.set(subpath, [join(folder, source), join(root, target.import.types)]);
    }
    const host = ts.createCompilerHost(options);
    host.readFile = (name) => ts.sys.readFile(name === consumer ? join(folder, "test/package/consumers/consumer.ts") : name);
    program = ts.createProgram([consumer, ...[...entries.values()].flat()], options, host);
  });

  function removedEntryPoints(): string[] {
    const kept = [...entries.keys(), ...("./package.json" in current.exports ? ["./package.json"] : [])];
    return Object.keys(released.exports).filter((subpath) => !kept.includes(subpath)).map((subpath) => `${subpath}: the entry point was removed`);
  }

  function errorsOfTheExample(): string[] {
    const source = program.getSourceFile(consumer);
    expect(source?.text).toBe(readFileSync(join(folder, "test/package/consumers/consumer.ts"), "utf8"));
    return program.getSemanticDiagnostics(source).map(({ messageText }) => `the example: ${ts.flattenDiagnosticMessageText(messageText, " ")}`);
  }

  test("its entry points, types and example program have only the listed breaks", () => {
    const found = [...removedEntryPoints(), ...breakingChanges(program, entries), ...errorsOfTheExample()];
    const list = readFileSync(join(moduleFolder, "deploy/release/breaks"), "utf8");
    expect(differencesFromList(list, found), "see deploy/release/breaks").toEqual({ unlisted: [], stale: [] });
  });

  // The test above reports a value that is no longer declared.
  test.each([
    ["import", "module", "await import"],
    ["require", "commonjs", "require"],
  ])("every value that is still declared is there, by %s", (_, inputType, load) => {
    const lists = [...entries.keys()].map((subpath) => `"${subpath}": Object.keys(${load}("@warifu/client${subpath.slice(1)}"))`);
    const args = [`--input-type=${inputType}`, "--eval", `console.log(JSON.stringify({ ${lists.join(", ")} }))`];
    const loaded = JSON.parse(execFileSync(process.execPath, args, { cwd: root, encoding: "utf8" })) as Record<string, string[]>;
    for (const [subpath, [source, declarations]] of entries) {
      const declared = exportsOf(program, declarations).values;
      const values = [...exportsOf(program, source).values.keys()].filter((name) => declared.has(name));
      expect(values, subpath).not.toEqual([]);
      expect(loaded[subpath], subpath).toEqual(expect.arrayContaining(values));
    }
  });
});

test("the list of breaks accepts only exact entries, and has no spare ones", () => {
  const list = "# typescript: commented\ngo: other\ntypescript: . a: removed\ntypescript: spare\n";
  expect(differencesFromList(list, [". a:\n  removed", "commented", "other", "spare too"])).toEqual({
    unlisted: ["typescript: commented", "typescript: other", "typescript: spare too"],
    stale: ["typescript: spare"],
  });
});

describe("the type comparison", () => {
  const api = `
    export interface Options { url?: string; key?: string | number; retry?: { tries?: number } }
    export type Decision = "GRANTED" | "DUPLICATE";
    export interface Result { decision: Decision; note?: string }
    export declare class Client { #secret; claim(id: string, options?: Options): Promise<Result> }
    export declare function version(): string;
    export declare function wrap(client: Client): void;
    export type Unused = { a: 1 };`;

  function changesAfter(from: string, to: string): string[] {
    expect(api).toContain(from);
    const files = [join(folder, "was.d.mts"), join(folder, "is.d.mts")] as const;
    writeFileSync(files[0], api);
    writeFileSync(files[1], api.replace(from, to));
    return breakingChanges(ts.createProgram(files, { ...options, lib: ["lib.es5.d.ts"] }), new Map([[".", files]]));
  }

  // Columns: name, the text of `api` to replace, its replacement, and the expected report. "." is the entry point.
  test.each([
    ["a removed function", "export declare function version(): string;", "", ". version: the value was removed"],
    ["a removed type", "export type Unused = { a: 1 };", "", ". Unused: the type was removed"],
    ["a removed option", "url?: string;", "", ". Options.url: was removed"],
    ["a removed nested option", "tries?: number", "", ". Options.retry.tries: was removed"],
    ["a new required option", "url?: string;", "url?: string; region: string;", ". Options.region: is now required"],
    ["an option that becomes required", "url?:", "url:", ". Options.url: is now required"],
    ["a narrowed option", "string | number", "string", ". Options.key: number was removed"],
    ["a narrowed method parameter", "id: string", 'id: "a"', '. Client.claim(id): string became "a"'],
    ["a new required parameter", "version()", "version(full: boolean)", ". version(full): is now required"],
    ["a new decision", '"DUPLICATE"', '"DUPLICATE" | "NEW"', '. Decision: "NEW" was added'],
    ["a result field that becomes optional", "decision:", "decision?:", ". Result.decision: undefined was added"],
    ["a type that no longer resolves", "version(): string", "version(): Missing", ". version(): string became Missing"],
  ])("reports %s", (_, from, to, change) => {
    expect(changesAfter(from, to)).toContain(change);
  });

  test.each([
    ["a new optional option", "url?: string;", "url?: string; region?: string;"],
    ["a widened option", "string | number", "string | number | boolean"],
    ["a new result field", "note?: string", "note?: string; attempt: number"],
    ["a new method", "#secret;", "#other; close(): void;"],
    ["a new optional parameter", "version()", "version(full?: boolean)"],
  ])("accepts %s", (_, from, to) => {
    expect(changesAfter(from, to)).toEqual([]);
  });
});
