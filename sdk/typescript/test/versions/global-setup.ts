import { execFileSync } from "node:child_process";
import { copyFileSync } from "node:fs";
import { join } from "node:path";
import type { TestProject } from "vitest/node";
import { install } from "../install.js";
import { prismaEnv } from "../orm/prisma-env.js";
import { folderOf, versionsOf } from "./resolve.js";

declare module "vitest" {
  interface ProvidedContext {
    versionsFolder: string;
    /** The packages that this project replaces. Other projects do not provide it. */
    versions?: Record<string, string>;
  }
}

/** Installs the project's packages, and generates a client with its version of Prisma. */
export default async function setup(project: TestProject): Promise<void> {
  const { versionsFolder } = project.getProvidedContext();
  const [cwd, versions] = [folderOf(versionsFolder), versionsOf(versionsFolder)];
  await install(cwd);
  project.provide("versions", versions);
  if (!("prisma" in versions)) return;
  copyFileSync(new URL("../orm/schema.prisma", import.meta.url), join(cwd, "schema.prisma"));
  execFileSync(join(cwd, "node_modules/.bin/prisma"), ["generate", "--no-hints"], { cwd, env: prismaEnv });
}
