/** Type-checks every TypeScript code block in the READMEs and docs against the built package. */

import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import ts from "typescript";
import { expect, test } from "vitest";
import { mustBeBuilt, root } from "../built.js";

/** Names that code blocks may use without declaring them. A block's own declarations shadow them. */
const ambientDeclarations = `
  declare const createClient: typeof import("@warifu/client").createClient;
  declare const client: import("@warifu/client").Client;
  declare const event: import("@warifu/client").WarifuEvent;
  declare const handler: import("@warifu/client").Handler;
  declare const signal: AbortSignal;
  declare const id: string;
  declare const body: Uint8Array;
  declare const message: { ack(): void; nack(delayMs: number): void; deadLetter(): void };
  declare function reserve(fence: bigint, options: { signal: AbortSignal }): Promise<void>;
  declare function reserveStock(order: Uint8Array, options: { signal: AbortSignal }): Promise<void>;
  declare function findReceipt(order: string, signal: AbortSignal): Promise<string | undefined>;
  declare function chargeCard(key: string): Promise<string>;
  declare function findCharge(key: string, signal: AbortSignal): Promise<string | undefined>;
  declare function mail(receipt: string): Promise<void>;
  declare const soldOut: import("@warifu/client/json").Rejection<RangeError>;
  declare const express: typeof import("express");
  declare const app: import("express").Express;
  declare const createOrder: import("express").RequestHandler;
  declare function accountOf(request: import("express").Request): string;
  declare const pool: import("pg").Pool;
`;

const options: ts.CompilerOptions = {
  target: ts.ScriptTarget.ES2022,
  lib: ["lib.es2022.d.ts", "lib.esnext.disposable.d.ts"], // the DOM library declares its own `event`, and takes seconds to load
  module: ts.ModuleKind.NodeNext,
  types: ["node"],
  strict: true,
  noImplicitReturns: true, // catches a switch that misses a case
  exactOptionalPropertyTypes: true,
  noEmit: true,
  // package.test.ts checks the declarations.
  skipLibCheck: true,
};

/** Returns each block as a virtual file in the package's directory, where the package's name resolves to the build. */
function blocksOf(document: string): Map<string, string> {
  const text = readFileSync(join(root, document), "utf8");
  const found = new Map<string, string>();
  // The block marked "express" needs a generated Prisma client, so test/orm compiles it.
  for (const block of text.matchAll(/(?<!^<!-- (?:not run: [^\n]*|express )-->\n)^```ts\n(.*?)^```$/gms)) {
    const line = text.slice(0, block.index).split("\n").length + 1;
    const name = `${document.replaceAll("../", "").replaceAll("/", "-")}-${String(line)}.mts`;
    found.set(join(root, name), asModule(block[1]!, line));
  }
  return found;
}

/** Wraps all but the imports in an async function, so that a block may await and return. Line numbers match the document. */
function asModule(code: string, line: number): string {
  const [, imports, rest] = /^((?:import .*\n)*)([^]*)$/.exec(code)!;
  return `${"\n".repeat(line - 1)}${imports!}export async function block() { ${rest!} }\n`;
}

const guides = readdirSync(join(root, "../../docs"), { encoding: "utf8", recursive: true }).filter((name) => name.endsWith(".md"));
const documents = ["README.md", "../../README.md", ...guides.map((name) => `../../docs/${name}`)];

test("every TypeScript block in the documentation compiles", () => {
  mustBeBuilt();
  const files = new Map(documents.flatMap((document) => [...blocksOf(document)]));
  expect(files.size).toBeGreaterThanOrEqual(10);
  files.set(join(root, "ambient.d.ts"), ambientDeclarations);
  const disk = ts.createCompilerHost(options);
  const host: ts.CompilerHost = {
    ...disk,
    fileExists: (name) => files.has(name) || disk.fileExists(name),
    readFile: (name) => files.get(name) ?? disk.readFile(name),
    getSourceFile: (name, languageVersion, ...rest) => {
      const text = files.get(name);
      return text === undefined
        ? disk.getSourceFile(name, languageVersion, ...rest)
        : ts.createSourceFile(name, text, languageVersion);
    },
  };
  const program = ts.createProgram([...files.keys()], options, host);
  const diagnostics = ts.getPreEmitDiagnostics(program).map((each) => ts.formatDiagnostic(each, host));
  expect(diagnostics.join("")).toBe("");
});
