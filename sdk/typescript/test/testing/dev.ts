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
    it("serves at one address over kill and restart, and is gone after stop", async () => {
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
      await server.restart(); // while it runs: it is stopped before
      expect((await client.claim({ ...event, attemptId: second })).decision).toBe(Decision.IN_PROGRESS);
      await server.stop();
      await server.stop();
      await expect(client.claim({ ...event, attemptId: first })).rejects.toThrow();
      await expect(server.restart()).rejects.toThrow("its store was deleted");
    });

    it("says what to do when there is no program", async () => {
      await expect(startDev({ binary: "/nowhere/warifu" })).rejects.toThrow(
        'cannot start "/nowhere/warifu" (ENOENT); install warifu, or set its path with the `binary` option ' +
          "or WARIFU_BINARY",
      );
    });

    it("says what the server said when it does not start", async () => {
      await expect(startDev({ args: ["--log-level", "loud"] })).rejects.toThrow(/exited with code \d+:\n.*loud/s);
      await expect(startDev({ env: { WARIFU_LOG_LEVEL: "loud" } })).rejects.toThrow(/exited with code \d+:\n.*loud/s);
    });

    it("gives up on what is not ready in time", async ({ onTestFinished }) => {
      const folder = await mkdtemp(join(tmpdir(), "warifu-silent-"));
      onTestFinished(() => rm(folder, { recursive: true }));
      const binary = join(folder, "silent");
      // Synchronous, or a process that another test spawns could inherit the open file (ETXTBSY).
      writeFileSync(binary, "#!/bin/sh\nexec sleep 600\n", { mode: 0o700 });
      await expect(startDev({ binary, startTimeoutMs: 1 })).rejects.toThrow("not ready after 1 ms");
    });

    it("ends with its process, also when that is killed", async ({ onTestFinished }) => {
      const folder = await mkdtemp(join(tmpdir(), "warifu-owner-"));
      onTestFinished(() => rm(folder, { recursive: true, force: true }));
      const { owning, url } = await startOwner(folder);
      const { hostname, port } = new URL(url);
      const connection = connect(Number(port), hostname);
      await once(connection, "connect");
      const closed = socketClosed(connection);
      owning.kill("SIGKILL");
      await closed; // by the server's end
      await expect(fetch(`${url}/livez`)).rejects.toThrow();
      await waitUntil(() => !hasStore(folder));
    });

    it("deletes the store of a killed process whose server died first", async ({ onTestFinished }) => {
      const folder = await mkdtemp(join(tmpdir(), "warifu-owner-"));
      onTestFinished(() => rm(folder, { recursive: true, force: true }));
      const binary = join(folder, "dead");
      writeFileSync(binary, deadServer, { mode: 0o700 });
      const { owning } = await startOwner(folder, { WARIFU_BINARY: binary });
      const hadStore = hasStore(folder);
      owning.kill("SIGKILL");
      expect(hadStore).toBe(true);
      await waitUntil(() => !hasStore(folder));
    });
  });
}

/** Starts a process that calls `startDev` with its store in `folder`, and then idles. */
async function startOwner(folder: string, env: Record<string, string> = {}) {
  mustBeBuilt();
  await writeFile(join(folder, "owner.mjs"), owner);
  const owning = spawn(process.execPath, [join(folder, "owner.mjs")], {
    stdio: ["ignore", "pipe", "inherit"],
    env: { ...process.env, ...env, TMPDIR: folder },
  });
  return { owning, url: String((await once(createInterface(owning.stdout), "line"))[0]) };
}

function hasStore(folder: string): boolean {
  return readdirSync(folder).some((name) => name.startsWith("warifu-dev-"));
}

/** Exits at once. Its subshell then prints the banner and holds the pipes, so the owner does not see the exit. */
const deadServer = `#!/bin/sh
(
  while kill -0 $$; do sleep 0.05; done
  printf 'listens on http://127.0.0.1:1\\nAPI key none\\n'
  while echo; do sleep 0.05; done
) &
`;

const owner = `
import { startDev } from "${new URL("../../dist/testing/dev.mjs", import.meta.url).href}";
const server = await startDev();
console.log(server.url);
setInterval(() => undefined, 1000);
`;
