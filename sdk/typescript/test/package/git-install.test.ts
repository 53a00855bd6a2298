/** Installation from a git URL, which reads the package.json at the root of the repository. */

import { mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, relative } from "node:path";
import process from "node:process";
import { pathToFileURL } from "node:url";
import { beforeAll, describe, expect, test } from "vitest";
import { mustBeBuilt, root } from "../built.js";
import { type Fixture, installFixture } from "../install.js";
import { moduleFolder } from "../programs.js";
import { bun } from "../runtimes/programs.js";
import { soak } from "../soak.js";
import { commitWorkingTree } from "./git.js";
import { manifestOf } from "./manifest.js";
import { claimAndReplayTests, newProject, type Project } from "./project.js";

let url: string;
let npm12: Fixture;
beforeAll(async () => {
  mustBeBuilt();
  const repository = mkdtempSync(join(tmpdir(), "warifu-git-"));
  commitWorkingTree(repository);
  url = `git+${pathToFileURL(repository).href}`;
  npm12 = await installFixture("test/package/npm12");
  return async () => {
    rmSync(repository, { recursive: true });
    await npm12.remove();
  };
});

const npmInstall = ["install", "--allow-git=root", "--prefer-offline", "--no-audit", "--no-fund"];

function installWithNpm12(project: Project): Promise<unknown> {
  return project.run(process.execPath, [join(npm12.folder, "node_modules/npm/bin/npm-cli.js"), ...npmInstall, url]);
}

/** The commands of docs/build/typescript.md. Each builds the package, so only `make soak` adds the older npm. */
const installers = {
  ...(soak(0, 1) === 1 && { "the machine's npm": (project: Project) => project.run("npm", [...npmInstall, url]) }),
  "npm 12": installWithNpm12,
  Bun: (project: Project) => project.run(bun(), ["add", "--trust", url], { BUN_INSTALL_CACHE_DIR: join(project.folder, ".cache") }),
};

describe.each(Object.entries(installers))("the package installed from git by %s", (name, install) => {
  let project: Project;
  beforeAll(async () => {
    project = await newProject();
    await install(project);
    return () => project[Symbol.asyncDispose]();
  });

  claimAndReplayTests(() => project);

  // A type package that the root does not list would change the declarations without failing the build.
  test("holds the same build as the tarball, and no development dependencies", () => {
    const installed = join(project.folder, "node_modules/@warifu/client");
    const built = filesIn(join(root, "dist")).map((file) => join("dist", file));
    // Bun ignores `files`, and keeps the whole repository.
    const ignored = name === "Bun" ? /^(?!node_modules\/|sdk\/typescript\/dist\/)/ : /(^|\/)(LICENSE|README\.md|package\.json)$/;
    expect(filesIn(installed).filter((file) => !ignored.test(file))).toEqual(
      built.map((file) => join("sdk/typescript", file)),
    );
    for (const file of built) {
      expect(readFileSync(join(installed, "sdk/typescript", file), "utf8"), file).toBe(readFileSync(join(root, file), "utf8"));
    }
  });
});

describe("the root package.json", () => {
  test("publishes what the SDK's does", () => {
    const [top, sdk] = [manifestOf(moduleFolder), manifestOf(root)];
    const fields = [
      "name", "version", "license", "sideEffects", "engines", "main", "module", "types", "exports", "typesVersions",
      "dependencies", "peerDependencies", "peerDependenciesMeta",
    ];
    for (const field of fields) {
      expect(top[field], field).toEqual(JSON.parse(JSON.stringify(sdk[field]).replaceAll('"./dist/', '"./sdk/typescript/dist/')));
    }
    expect(sdk.devDependencies).toMatchObject(top.devDependencies);
  });

  test("cannot be published, and does not affect other directories", () => {
    const top = manifestOf(moduleFolder);
    expect(top["private"]).toBe(true);
    // `type` would change how Node loads loose files, and `workspaces` where npm installs.
    expect(Object.keys(top).filter((field) => ["type", "workspaces", "imports", "packageManager"].includes(field))).toEqual([]);
  });
});

function filesIn(folder: string): string[] {
  return readdirSync(folder, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map(({ parentPath, name }) => relative(folder, join(parentPath, name)))
    .sort();
}
