/** `npm install git+<url>`, which reads the package.json at the root of the repository. */

import { mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, relative } from "node:path";
import { pathToFileURL } from "node:url";
import { beforeAll, describe, expect, test } from "vitest";
import { mustBeBuilt, root } from "../built.js";
import { moduleFolder } from "../programs.js";
import { commitWorkingTree } from "./git.js";
import { manifestOf } from "./manifest.js";
import { claimAndReplayTests, newProject, type Project } from "./project.js";

describe("the package installed from git", () => {
  let project: Project;
  beforeAll(async () => {
    mustBeBuilt();
    const repository = mkdtempSync(join(tmpdir(), "warifu-git-"));
    project = await newProject();
    try {
      commitWorkingTree(repository);
      await project.install(`git+${pathToFileURL(repository).href}`);
    } finally {
      rmSync(repository, { recursive: true });
    }
    return () => project[Symbol.asyncDispose]();
  });

  claimAndReplayTests(() => project);

  // A type package that the root does not list would change the declarations without failing the build.
  test("holds the same build as the tarball, and no sources", () => {
    const installed = join(project.folder, "node_modules/@warifu/client");
    const built = filesIn(join(root, "dist")).map((file) => join("dist", file));
    expect(filesIn(installed).filter((file) => !/(^|\/)(LICENSE|README\.md|package\.json)$/.test(file))).toEqual(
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
