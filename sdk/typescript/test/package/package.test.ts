/** Installs the output of `npm pack` in an empty project, and checks that it loads, type-checks and runs the README's program. */

import { existsSync, readFileSync } from "node:fs";
import { mkdir, readFile } from "node:fs/promises";
import { createRequire } from "node:module";
import { join } from "node:path";
import process from "node:process";
import { beforeAll, describe, expect, test } from "vitest";
import { type DevServer, startDev } from "../../src/testing/dev.js";
import { mustBeBuilt, root } from "../built.js";
import { manifestOf } from "./manifest.js";
import { claimAndReplayTests, newProject, type Project } from "./project.js";

const read = (path: string): string => readFileSync(join(root, path), "utf8");

const manifest = manifestOf(root);
const subpaths = Object.keys(manifest.exports).filter((subpath) => subpath !== "./package.json");
/** The subpaths that load a peer dependency, and those peers. */
const peerOf: Readonly<Record<string, readonly string[]>> = {
  "./jetstream": ["@nats-io/jetstream", "@nats-io/transport-node"],
  "./jwt": ["jose"],
  "./kafka": ["@platformatic/kafka"],
  "./otel": ["@opentelemetry/api"],
  "./sqs": ["@aws-sdk/client-sqs"],
};
const specifiers = subpaths.filter((subpath) => !(subpath in peerOf)).map((subpath) => `@warifu/client${subpath.slice(1)}`);
/** The subpaths that may import Node modules. */
const nodeOnlySubpaths = new Set(["./express", "./fastify", "./node", "./pg", "./rabbitmq", "./sqs", "./testing/dev"]);

let project: Project;
let server: DevServer;
/** The paths in the tarball. */
let packed: readonly string[];
let tarballPath: string;
beforeAll(async () => {
  mustBeBuilt();
  [project, server] = await Promise.all([newProject(), startDev()]);
  const packing = await project.run("npm", ["pack", root, "--json", "--ignore-scripts"]);
  // The format that `npm pack --json` documents.
  const [tarball] = JSON.parse(packing) as readonly [{ filename: string; files: readonly { path: string }[] }];
  packed = tarball.files.map(({ path }) => path);
  tarballPath = join(project.folder, tarball.filename);
  await project.install(tarballPath);
  return async () => {
    await Promise.all([project[Symbol.asyncDispose](), server.stop()]);
  };
});

describe("the package", () => {
  claimAndReplayTests(() => project);

  test("contains only the build, the license, the README and package.json", () => {
    const others = packed.filter((path) => !/^dist\/[\w/.-]+\.[cm](js|d\.ts|ts)$/.test(path));
    expect(others.sort()).toEqual(["LICENSE", "README.md", "package.json"]);
    expect(read("LICENSE")).toBe(read("../../LICENSE"));
  });

  test("every peer is optional", () => {
    for (const peer of Object.keys(manifest.peerDependencies)) {
      expect(manifest.peerDependenciesMeta[peer], peer).toEqual({ optional: true });
    }
  });

  // npm checks an optional peer's range whenever the app has that package, even if it never loads the adapter.
  test.each(["0.10.9", "99.0.0-beta.1"])("installs in an app that has version %s of every peer", async (version) => {
    await using app = await newProject();
    const dependencies: Record<string, string> = {};
    for (const [n, name] of Object.keys(manifest.peerDependencies).entries()) {
      await mkdir(join(app.folder, `peer${n}`));
      await app.write(`peer${n}/package.json`, JSON.stringify({ name, version }));
      dependencies[name] = `file:peer${n}`;
    }
    await app.write("package.json", JSON.stringify({ dependencies }));
    await app.install(tarballPath);
    expect(await app.run(process.execPath, ["-p", 'typeof require("@warifu/client").createClient'])).toBe("function\n");
  });

  test("esbuild bundles the Node entry point without the peer that only HTTP/2 needs", async () => {
    await project.write("app.mjs", `import { http2Transport } from "@warifu/client/node";
      await http2Transport({ url: "http://127.0.0.1:1" }).unary({}, undefined, undefined, {}, {}).catch((error) => console.log(error.cause.code));`);
    const esbuild = createRequire(createRequire(import.meta.url).resolve("@size-limit/esbuild")).resolve("esbuild/bin/esbuild");
    await project.run(esbuild, ["app.mjs", "--bundle", "--platform=node", "--format=esm", "--outfile=bundle.mjs"]);
    // The bundle builds and starts. Only the HTTP/2 call fails, for lack of its peer.
    expect(await project.run(process.execPath, ["bundle.mjs"])).toBe("ERR_MODULE_NOT_FOUND\n");
  });

  test("every subpath is documented", () => {
    const { entryPoints } = JSON.parse(read("typedoc.json")) as { readonly entryPoints: readonly string[] };
    expect(entryPoints).toHaveLength(subpaths.length);
    expect(entryPoints.filter((source) => !existsSync(join(root, source)))).toEqual([]);
  });

  test("every subpath without a peer loads by import and by require, with the same exports", async () => {
    await project.write("all.mjs", listExportsScript("await import"));
    await project.write("all.cjs", listExportsScript("require"));
    const [modules, required] = await Promise.all(["all.mjs", "all.cjs"].map((file) => project.run(process.execPath, [file])));
    expect(modules).toBe(required);
    // No subpath has an empty list of exports.
    expect(modules!.split("\n").filter((line) => line.endsWith("[]"))).toEqual([]);
  });

  test("one program can load both builds, and each recognizes the other's errors", async () => {
    await project.write("both.mjs", `
      import { createRequire } from "node:module";
      import * as imported from "@warifu/client";
      const required = createRequire(import.meta.url)("@warifu/client");
      console.log(
        imported.RejectError !== required.RejectError,
        required.reject() instanceof imported.RejectError,
        imported.retryable("busy") instanceof required.RetryableError,
      );`);
    expect((await project.run(process.execPath, ["both.mjs"])).trim()).toBe("true true true");
  });
});

function listExportsScript(load: string): string {
  return specifiers
    .map((name) => `console.log(${JSON.stringify(name)}, JSON.stringify(Object.keys(${load}(${JSON.stringify(name)})).filter((key) => key !== "default" && key !== "module.exports").sort()));\n`)
    .join("");
}

describe("built files", () => {
  test.each(subpaths)("%s imports only declared packages, and Node modules only if it is Node-only", async (subpath) => {
    const allowed = new RegExp(`^(${[...Object.keys(manifest.dependencies), ...(peerOf[subpath] ?? [])].join("|")})(/|$)`);
    for (const format of ["mjs", "cjs"]) {
      const name = subpath === "." ? "index" : subpath.slice(2);
      const external = await imports(join(root, `dist/${name}.${format}`));
      const forbidden = [...external].filter(
        (from) => !allowed.test(from) && !(nodeOnlySubpaths.has(subpath) && mayServersImport(from)),
      );
      expect(forbidden, format).toEqual([]);
    }
  });
});

function mayServersImport(name: string): boolean {
  return name.startsWith("node:") || name === "@connectrpc/connect-node";
}

/** Returns the external modules that a built file imports, directly or through other built files. */
async function imports(file: string, seen = new Set<string>()): Promise<Set<string>> {
  const found = new Set<string>();
  if (seen.has(file)) return found;
  seen.add(file);
  const code = (await readFile(file, "utf8")).replace(/\/\*[\s\S]*?\*\//g, "");
  for (const [, name] of code.matchAll(/(?:\bfrom\s*|\bimport\s*\(?\s*|\brequire\(\s*)["']([^"']+)["']/g)) {
    const deeper = name!.startsWith(".") ? await imports(join(file, "..", name!), seen) : [name!];
    for (const each of deeper) found.add(each);
  }
  return found;
}

describe("an application's TypeScript compiler", () => {
  // Check every declaration file except TypeScript's default libraries.
  const checked = { skipLibCheck: false, skipDefaultLibCheck: true, types: [] };
  const strict = { ...checked, strict: true, exactOptionalPropertyTypes: true, noEmit: true, target: "ES2022" };
  // No ESNext.Disposable: the package must declare what `await using` needs.
  const lib = ["ES2022", "DOM", "DOM.Iterable"];
  const tsc = join(root, "node_modules/typescript/bin/tsc");
  const consumer = readFileSync(new URL("consumers/consumer.ts", import.meta.url), "utf8");

  test.concurrent.each([
    ["node16", ["consumer.mts", "consumer.cts"]],
    ["bundler", ["consumer.ts"]],
  ] as const)("accepts the declarations with moduleResolution %s", async (moduleResolution, files) => {
    const module = moduleResolution === "bundler" ? "ESNext" : "Node16";
    for (const file of files) await project.write(file, consumer);
    const config = `tsconfig.${moduleResolution}.json`;
    await project.write(config, JSON.stringify({ compilerOptions: { ...strict, lib, module, moduleResolution }, files }));
    expect(await project.run(process.execPath, [tsc, "-p", config])).toBe("");
  });
});

describe("the README", () => {
  test("opens with a program of at most 20 lines, which has one effect in two runs", async () => {
    const [, program, script] = /^# .*?\n```js\n(.*?)```\n.*?```sh\n(.*?)```/s.exec(read("README.md"))!;
    expect(program!.split("\n").filter((line) => line.trim() !== "").length).toBeLessThanOrEqual(20);
    await project.write("first.mjs", program!);
    const env = { WARIFU_URL: server.url, WARIFU_API_KEY: server.apiKey };
    const expectedOutputs = [
      ...script!.matchAll(/^node first\.mjs\n((?:# .*\n)+)/gm),
    ].map(([, lines]) => lines!.replaceAll("# ", ""));
    expect(expectedOutputs).toHaveLength(2);
    for (const lines of expectedOutputs) expect(await project.run(process.execPath, ["first.mjs"], env)).toBe(lines);
  });
});
