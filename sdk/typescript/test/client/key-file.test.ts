/** `keyFile` on the real file system, against the real server. */

import { execFile } from "node:child_process";
import { mkdirSync, mkdtempSync, renameSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { afterAll, afterEach, beforeAll, expect, onTestFinished, test, vi } from "vitest";
import { createClient } from "../../src/index-node.js";
import type { KeySource } from "../../src/index.js";
import { keyFile } from "../../src/node.js";
import { type DevServer, startDev } from "../../src/testing/dev.js";
import { RPCError } from "../../src/transport/rpc-error.js";
import { mustBeBuilt, root } from "../built.js";

let server: DevServer;
beforeAll(async () => void (server = await startDev()));
afterAll(() => server.stop());
afterEach(() => {
  vi.restoreAllMocks();
  vi.unstubAllEnvs();
});

async function admin(method: string, body: object): Promise<{ secret: string }> {
  const headers = { authorization: `Bearer ${server.apiKey}`, "content-type": "application/json" };
  const request = { method: "POST", headers, body: JSON.stringify({ ...body, change: { reason: "a test" } }) };
  const response = await fetch(`${server.url}/warifu.v1.TenantAdminService/${method}`, request);
  if (!response.ok) throw new Error(await response.text());
  return (await response.json()) as { secret: string }; // as the API declares
}

const newKey = async () => (await admin("CreateKey", { scopes: ["claim"] })).secret;

/** Creates a key file that `swap` updates as Kubernetes updates a Secret volume. */
function secretVolume(first: string) {
  const home = mkdtempSync(join(tmpdir(), "warifu-"));
  onTestFinished(() => rmSync(home, { recursive: true }));
  let versions = 0;
  const swap = (text: string): void => {
    const version = `..${String(++versions)}`;
    mkdirSync(join(home, version));
    writeFileSync(join(home, version, "key"), text);
    symlinkSync(version, join(home, "..data_tmp"));
    renameSync(join(home, "..data_tmp"), join(home, "..data"));
  };
  swap(`${first}\n`);
  symlinkSync("..data/key", join(home, "key"));
  return { path: join(home, "key"), swap };
}

/** Returns the keys that a call tries if the server refuses them all. */
async function keysTried(source: KeySource): Promise<string[]> {
  const keys: string[] = [];
  await expect(source((key) => (keys.push(key), Promise.reject(new RPCError("refused", "unauthenticated"))))).rejects.toThrow(RPCError);
  return keys;
}

test("rotation under load fails no call", async () => {
  let key = await newKey();
  const { path, swap } = secretVolume(key);
  await using client = createClient({ url: server.url, apiKey: keyFile(path), retry: { tries: 1 }, tryTimeoutMs: 60_000 });
  const held = await client.claim({ consumer: "c", id: "held" });
  const load = { on: true, events: 0 };
  const workers = Promise.all(Array.from({ length: 8 }, async () => {
    while (load.on) expect((await client.do({ consumer: "c", id: String(load.events++) }, () => undefined)).decision).toBe("GRANTED");
  }));
  workers.catch(() => undefined); // awaited below
  for (let i = 0; i < 3; i++) {
    const [id, events] = [key.split("_")[2], load.events];
    await Promise.race([workers, vi.waitUntil(() => load.events > events + 40, { timeout: 60_000 })]);
    swap((key = await newKey()));
    await admin("RevokeKey", { id });
  }
  if (held.decision !== "GRANTED") throw new Error(held.decision);
  await client.complete(await client.extend(held.grant)).finally(() => (load.on = false));
  await workers;
});

test("a missing, empty or half-written file keeps the last key", async () => {
  const [first, second, warn] = [await newKey(), await newKey(), vi.fn()];
  const { path, swap } = secretVolume(first);
  const source = keyFile(path, { warn });
  for (const length of [0, 10, second.length - 9, second.length - 1]) {
    swap(second.slice(0, length));
    expect(await keysTried(source)).toEqual([first]);
  }
  rmSync(path);
  expect(await keysTried(source)).toEqual([first]);
  expect(warn).toHaveBeenCalledOnce();
  writeFileSync(path, Buffer.from(`\ufeff${second}\r\n`, "utf16le"));
  expect(await keysTried(source)).toEqual([first, second]);
});

test("a new key is used without waiting for a rejection, and the old one remains a fallback for a minute", async () => {
  const now = vi.spyOn(performance, "now").mockReturnValue(0);
  const { path, swap } = secretVolume("first");
  const source = keyFile(path);
  swap("second");
  now.mockReturnValue(1000);
  await expect.poll(() => source((key) => Promise.resolve(key)), { timeout: 60_000 }).toBe("second");
  expect(await keysTried(source)).toEqual(["second", "first"]);
  now.mockReturnValue(61_000);
  expect(await keysTried(source)).toEqual(["second"]);
});

test("a file without a key is refused at once", () => {
  expect(() => keyFile(secretVolume("").path)).toThrow(TypeError);
  expect(() => keyFile("")).toThrow(TypeError);
  expect(() => keyFile(secretVolume("k\0e\0y\0").path)).toThrow(TypeError); // UTF-16 without a byte order mark
});

test.each([
  ["module", 'await import("@warifu/client")'],
  ["commonjs", 'require("@warifu/client")'],
])("a %s program on Node reads WARIFU_API_KEY_FILE", async (type, loaded) => {
  mustBeBuilt();
  const program = `const { createClient, Client } = ${loaded};
    const client = createClient();
    client.do({ consumer: "key-file", id: "${type}" }, () => {})
      .then((result) => console.log(result.decision, client instanceof Client)).finally(() => client.close());`;
  const env = { WARIFU_URL: server.url, WARIFU_API_KEY_FILE: secretVolume(server.apiKey).path };
  const { stdout } = await promisify(execFile)(process.execPath, [`--input-type=${type}`, "-e", program], { cwd: root, env, timeout: 60_000 });
  expect(stdout).toBe("GRANTED true\n");
});

test("the client reloads the file that WARIFU_API_KEY_FILE names", async () => {
  const { path, swap } = secretVolume("unknown-key");
  vi.stubEnv("WARIFU_API_KEY", "").stubEnv("WARIFU_API_KEY_FILE", path);
  await using client = createClient({ url: server.url });
  swap(server.apiKey);
  expect((await client.claim({ consumer: "key-file", id: "followed" })).decision).toBe("GRANTED");
});

test("WARIFU_API_KEY_FILE is read only if nothing else gives a key", async () => {
  vi.stubEnv("WARIFU_API_KEY", "").stubEnv("WARIFU_API_KEY_FILE", `${secretVolume("").path}.missing`);
  expect(() => createClient({ url: server.url })).toThrow(TypeError);
  await createClient({ url: server.url, apiKey: server.apiKey }).close();
  await createClient({ transport: { unary: vi.fn(), stream: vi.fn() } }).close();
  vi.stubEnv("WARIFU_API_KEY", server.apiKey);
  await createClient({ url: server.url }).close();
});
