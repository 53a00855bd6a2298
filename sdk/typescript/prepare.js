// Builds the package when it is installed from git. The package.json at the root of the repository runs this.

import { execSync } from "node:child_process";
import { cpSync, existsSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { delimiter, join } from "node:path";
import process from "node:process";
import { fileURLToPath } from "node:url";

const sdk = "sdk/typescript";
const root = fileURLToPath(new URL("../..", import.meta.url));

function build(folder) {
  const PATH = join(folder, "node_modules/.bin") + delimiter + process.env.PATH;
  execSync("tsdown", { cwd: join(folder, sdk), env: { ...process.env, PATH }, stdio: "inherit" });
}

if (existsSync(join(root, "node_modules/tsdown"))) {
  build(root);
} else {
  // Bun runs this in the installed copy, without the development dependencies. They go elsewhere, because here they
  // would hide the application's own Hono, Fastify and other peers.
  const folder = mkdtempSync(join(tmpdir(), "warifu-build-"));
  try {
    for (const path of ["package.json", "package-lock.json", sdk]) cpSync(join(root, path), join(folder, path), { recursive: true });
    const manager = process.env.npm_config_user_agent?.startsWith("bun") ? `"${process.env.npm_execpath}"` : "npm --include=dev";
    execSync(`${manager} install --ignore-scripts`, { cwd: folder, stdio: "inherit" });
    build(folder);
    cpSync(join(folder, sdk, "dist"), join(root, sdk, "dist"), { recursive: true });
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}
