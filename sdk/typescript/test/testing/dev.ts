import { spawn } from "node:child_process";
import { once } from "node:events";
import { readdirSync, writeFileSync } from "node:fs";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";
import { createInterface } from "node:readline";
import { describe, expect, it } from "vitest";
import { Decision } from "../../src/gen/warifu/v1/claim_pb.js";
import { startDev } from "../../src/testing/dev.js";
import { mustBeBuilt } from "../built.js";
import { socketClosed } from "../sockets.js";
import { waitUntil } from "../time.js";
import { rawClient } from "./raw.js";

const event = { consumer: "inventory", eventId: "o-1", lease: { seconds: 600n } };
const first = "0e1a5b52-7c26-4b6e-9d5c-4a6f3a0f2a01";
const second = "0e1a5b52-7c26-4b6e-9d5c-4a6f3a0f2a02";

export function devTests(): void {
  describe.concurrent("startDev", () => {
    it("keeps its address and data across kill and restart, and deletes them on stop", async () => {
      const server = await startDev();
      const { url, apiKey } = server;
      const client = rawClient(url, apiKey);
      const granted = await client.claim({ ...event, attemptId: first });
      expect(granted.decision).toBe(Decision.GRANTED);
      await server.kill();
      await expect(client.claim({ ...event, attemptId: first })).rejects.toThrow();
      await server.restart();
      expect([server.url, server.apiKey]).toEqual([url, apiKey]);
      const again = await client.claim({ ...event, attemptId: first });
      expect(again.grant?.fence).toBe(granted.grant?.fence);
      expect((await client.claim({ ...event, attemptId: second })).decision).toBe(Decision.IN_PROGRESS);
      await server.restart(); // a running server is stopped first
      expect((await client.claim({ ...event, attemptId: second })).decision).toBe(Decision.IN_PROGRESS);
      await server.stop();
      await server.stop();
      await expect(client.claim({ ...event, attemptId: first })).rejects.toThrow();
      await expect(server.restart()).rejects.toThrow("its store was deleted");
    });

    it("explains how to install the binary when it is missing", async () => {
      await expect(startDev({ binary: "/nowhere/warifu" })).rejects.toThrow(
        'cannot start "/nowhere/warifu" (ENOENT); install warifu, or set its path with the `binary` option ' +
          "or WARIFU_BINARY",
      );
    });

    it("includes the server's output when it fails to start", async () => {
      await expect(startDev({ args: ["--log-level", "loud"] })).rejects.toThrow(/exited with code \d+:\n.*loud/s);
      await expect(startDev({ env: { WARIFU_LOG_LEVEL: "loud" } })).rejects.toThrow(/exited with code \d+:\n.*loud/s);
    });

    it("times out when the server does not become ready", async ({ onTestFinished }) => {
      const directory = await mkdtemp(join(tmpdir(), "warifu-silent-"));
      onTestFinished(() => rm(directory, { recursive: true }));
      const binary = join(directory, "silent");
      // Synchronous, or a process that another test spawns could inherit the open file (ETXTBSY).
      writeFileSync(binary, "#!/bin/sh\nexec sleep 600\n", { mode: 0o700 });
      await expect(startDev({ binary, startTimeoutMs: 1 })).rejects.toThrow("not ready after 1 ms");
    });

    it("stops the server and deletes its store when the parent process is killed", async ({ onTestFinished }) => {
      const directory = await mkdtemp(join(tmpdir(), "warifu-owner-"));
      onTestFinished(() => rm(directory, { recursive: true, force: true }));
      const { parent, url } = await startParent(directory);
      const { hostname, port } = new URL(url);
      const connection = connect(Number(port), hostname);
      await once(connection, "connect");
      const closed = socketClosed(connection);
      parent.kill("SIGKILL");
      await closed; // the server has exited
      await expect(fetch(`${url}/livez`)).rejects.toThrow();
      await waitUntil(() => !hasStore(directory));
    });

    it("deletes the store of a killed process whose server died first", async ({ onTestFinished }) => {
      const directory = await mkdtemp(join(tmpdir(), "warifu-owner-"));
      onTestFinished(() => rm(directory, { recursive: true, force: true }));
      const binary = join(directory, "dead");
      writeFileSync(binary, deadServer, { mode: 0o700 });
      const { parent } = await startParent(directory, { WARIFU_BINARY: binary });
      const hadStore = hasStore(directory);
      parent.kill("SIGKILL");
      expect(hadStore).toBe(true);
      await waitUntil(() => !hasStore(directory));
    });
  });
}

/** Starts a process that calls `startDev` with its store in `directory`, and then idles. */
async function startParent(directory: string, env: Record<string, string> = {}) {
  mustBeBuilt();
  await writeFile(join(directory, "owner.mjs"), parentScript);
  const parent = spawn(process.execPath, [join(directory, "owner.mjs")], {
    stdio: ["ignore", "pipe", "inherit"],
    env: { ...process.env, ...env, TMPDIR: directory },
  });
  return { parent, url: String((await once(createInterface(parent.stdout), "line"))[0]) };
}

function hasStore(directory: string): boolean {
  return readdirSync(directory).some((name) => name.startsWith("warifu-dev-"));
}

/** Exits at once. Its subshell then prints the banner and holds the pipes, so the parent does not see the exit. */
const deadServer = `#!/bin/sh
(
  while kill -0 $$; do sleep 0.05; done
  printf 'listens on http://127.0.0.1:1\\nAPI key none\\n'
  while echo; do sleep 0.05; done
) &
`;

const parentScript = `
import { startDev } from "${new URL("../../dist/testing/dev.mjs", import.meta.url).href}";
const server = await startDev();
console.log(server.url);
setInterval(() => undefined, 1000);
`;
