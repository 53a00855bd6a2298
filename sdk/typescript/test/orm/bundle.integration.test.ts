/** A minifier renames classes, so nothing may depend on their names. */

import { execFile } from "node:child_process";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { build } from "rolldown";
import { expect, onTestFinished, test } from "vitest";
import { openDatabase } from "../pg/postgres.js";
import { libraries } from "./libraries.js";

test("a minified app retries after a lost connection with every library", async () => {
  const [database, folder] = await Promise.all([openDatabase(), mkdtemp(join(tmpdir(), "warifu-bundle-"))]);
  onTestFinished(() => rm(folder, { recursive: true }).then(() => database.stop()));
  const connection = await database.schema("CREATE TABLE ledger (id SERIAL PRIMARY KEY, event_id TEXT NOT NULL)");
  const file = join(folder, "app.mjs");
  await build({
    input: fileURLToPath(new URL("bundled-app.ts", import.meta.url)),
    platform: "node",
    logLevel: "silent", // Knex and TypeORM refer to every driver that they support
    resolve: { alias: { vitest: "expect-type" } }, // the source of expectTypeOf, which is all that the app takes from Vitest
    output: { file, format: "esm", codeSplitting: false, minify: true },
  });
  const { stdout } = await promisify(execFile)(process.execPath, [file, JSON.stringify(connection)]);
  // The app prints how often its handler ran with each library.
  expect(JSON.parse(stdout)).toEqual(Object.fromEntries(Object.keys(libraries).map((name) => [name, 2])));
});
