/** Tests the fail-open journal, a local log of handler runs, on a real file system: locking, permissions and SIGKILL. */

import type { ChildProcess } from "node:child_process";
import { spawn } from "node:child_process";
import { mkdtempSync, readdirSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { afterAll, beforeAll, expect, test } from "vitest";
import type { Journal } from "../../src/journal/journal.js";
import { fileJournal } from "../../src/node/journal.js";
import { bundleForNode } from "../bundle.js";
import { soak } from "../soak.js";

const home = mkdtempSync(join(tmpdir(), "warifu-"));
const program = join(home, "program");
let directories = 0;

beforeAll(async () => {
  await bundleForNode(new URL("../../src/node/journal.ts", import.meta.url), join(program, "journal.js"));
  writeFileSync(join(program, "package.json"), '{ "type": "module" }');
  writeFileSync(join(program, "child.js"), childScript);
});

afterAll(() => {
  rmSync(home, { recursive: true });
});

/** Puts entries until it is killed, and prints each acknowledged step. Every third entry is overwritten and kept for 12 IDs. */
const childScript = `
import { fileJournal } from "./journal.js";
const journal = await fileJournal(process.argv[2], { bytesMax: 64 << 10 });
const left = journal.recover();
let id = left.length === 0 ? 0 : left[left.length - 1].id;
console.log("open");
for (;;) {
  const n = ++id;
  await journal.put(n, Buffer.alloc(2000, String(n % 10)));
  console.log("put " + n);
  if (n % 3 === 0) await journal.put(n, Buffer.alloc(500, "x"));
  else await journal.remove([n]);
  console.log("done " + n);
  if (n > 12 && n % 3 === 0) await journal.remove([n - 12]);
}
`;

function newDirectory(): string {
  return join(home, String(++directories));
}

/** Starts the child, and returns it with its output lines. */
function start(directory: string): { process: ChildProcess; lines: AsyncIterable<string> } {
  const process_ = spawn(process.execPath, [join(program, "child.js"), directory], { stdio: ["ignore", "pipe", "inherit"] });
  return { process: process_, lines: createInterface({ input: process_.stdout }) };
}

function entries(journal: Journal): Map<number, string> {
  return new Map(journal.recover().map(({ id, data }) => [id, new TextDecoder().decode(data)]));
}

test("entries acknowledged before SIGKILL are recovered by the next process", async () => {
  const directory = newDirectory();
  let last = 0;
  for (let round = 0; round < soak(4, 12); round++) {
    const { process: victim, lines } = start(directory);
    const lastSteps = new Map<number, string>();
    const killAfter = 5 + Math.floor(30 * Math.random());
    let linesRead = 0;
    for await (const line of lines) {
      const [step = "", n = "0"] = line.split(" ");
      if (step === "open") continue;
      lastSteps.set(Number(n), step);
      if (++linesRead === killAfter) victim.kill("SIGKILL"); // lines printed before it dies still count
    }
    const journal = await fileJournal(directory, { bytesMax: 64 << 10 });
    const found = entries(journal);
    await journal.close();
    const newest = Math.max(last, ...lastSteps.keys());
    const where = `round ${String(round)}, killed after ${String(killAfter)}`;
    for (const [n, step] of lastSteps) {
      if (n <= newest - 12) continue; // may have been removed by now
      // After "put", the child may already have removed the entry, unless its ID is a multiple of three.
      if (step === "put") expect([...found.keys()].includes(n) || n % 3 > 0, `${where}: ${String(n)} is lost`).toBe(true);
      if (step === "done") expect(found.get(n), `${where}: the end of ${String(n)}`).toBe(
        n % 3 === 0 ? "x".repeat(500) : undefined,
      );
    }
    expect(lastSteps.size, where).toBeGreaterThan(1);
    last = newest;
  }
  expect(readdirSync(directory)).toEqual(["runs.journal"]);
});

test("a directory is locked to one journal until its process closes it or dies", async () => {
  const directory = newDirectory();
  const locked = { name: "WarifuError", op: "journal", reason: "LOCKED" };
  const first = await fileJournal(directory);
  await expect(fileJournal(directory)).rejects.toMatchObject(locked);
  await first.close();
  const { process: other, lines } = start(directory);
  const reading = lines[Symbol.asyncIterator]();
  await reading.next();
  other.kill("SIGSTOP"); // a paused process keeps the lock
  await expect(fileJournal(directory)).rejects.toMatchObject(locked);
  other.kill("SIGKILL");
  while (!(await reading.next()).done);
  // The dead process left its lock file behind. The next open replaces it.
  expect(readdirSync(directory).filter((name) => name.endsWith(".lock"))).toHaveLength(1);
  const next = await fileJournal(directory);
  expect(readdirSync(directory).filter((name) => name.endsWith(".lock"))).toHaveLength(1);
  await next.close();
});

test("at most one of many concurrent opens gets the lock", async () => {
  const directory = newDirectory();
  const opened = await Promise.all(Array.from({ length: 12 }, () => fileJournal(directory).catch(() => undefined)));
  const journals = opened.filter((j) => j !== undefined);
  expect(journals.length).toBeLessThanOrEqual(1);
  for (const journal of journals) await journal.close();
  await (await fileJournal(directory)).close();
});

test("files are private and persist; bad paths, bad sizes and foreign files are rejected", async () => {
  const directory = newDirectory();
  const journal = await fileJournal(directory);
  await journal.put(1, Buffer.from("one"));
  await journal.put(2, Buffer.from("two"));
  await journal.remove([1]);
  const mode = (path: string): string => (statSync(path).mode & 0o777).toString(8);
  expect([mode(directory), mode(join(directory, "runs.journal")), journal.place]).toEqual(["700", "600", directory]);
  await journal.close();
  const again = await fileJournal(directory);
  expect(entries(again)).toEqual(new Map([[2, "two"]]));
  expect(again.recover()).toEqual([]); // entries are returned only once
  await again.close();
  await expect(fileJournal(join(directory, "a", "b"))).rejects.toMatchObject({ reason: "BROKEN" });
  await expect(fileJournal(join(directory, "x".repeat(120)))).rejects.toThrow("too long for a lock");
  for (const bytesMax of [0, 1.5, (64 << 10) - 1, 2 ** 31]) {
    await expect(fileJournal(directory, { bytesMax })).rejects.toThrow(TypeError);
  }
  writeFileSync(join(directory, "runs.journal"), "something else, which is no journal at all");
  await expect(fileJournal(directory)).rejects.toMatchObject({ reason: "DAMAGED" });
  rmSync(join(directory, "runs.journal"));
  await (await fileJournal(directory)).close(); // the failed open released the lock
});
