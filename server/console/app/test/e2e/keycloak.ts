import { spawn } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:http";
import { join } from "node:path";
import process from "node:process";
import { vi } from "vitest";
import { listen } from "../../../../../sdk/typescript/test/listen";

const launcher = join(import.meta.dirname, "../../../../../.tools/brokers/keycloak/bin/kc.sh");
const startTimeoutMs = 600_000;

export interface Keycloak {
  readonly url: string;
  /** Calls the admin API below /admin/realms, and returns the ID of what the call created, if anything. */
  readonly admin: (method: string, path: string, body?: object) => Promise<string>;
  readonly stop: () => Promise<void>;
}

async function freePort(): Promise<number> {
  const server = createServer();
  const port = await listen(server, "127.0.0.1");
  await once(server.close(), "close");
  return port;
}

async function adminToken(url: string): Promise<string> {
  const body = new URLSearchParams({ grant_type: "password", client_id: "admin-cli", username: "admin", password: "admin" });
  const response = await fetch(`${url}/realms/master/protocol/openid-connect/token`, { method: "POST", body });
  if (!response.ok) throw new Error(`Keycloak refused its admin: ${response.status}`);
  return ((await response.json()) as { access_token: string }).access_token;
}

/** Starts Keycloak with an empty database in memory. It ends with this process at the latest, when a pipe closes. */
export async function startKeycloak(): Promise<Keycloak> {
  const port = await freePort();
  const script = 'exec 3<&0; "$0" "$@" & p=$!; (read -r _ <&3; kill -TERM $p 2>/dev/null) & wait $p';
  const args = ["start-dev", "--db=dev-mem", "--http-host=127.0.0.1", `--http-port=${port}`, "--log-level=error"];
  const env = {
    ...process.env,
    KC_BOOTSTRAP_ADMIN_USERNAME: "admin",
    KC_BOOTSTRAP_ADMIN_PASSWORD: "admin",
    JAVA_OPTS_APPEND: "-XX:TieredStopAtLevel=1",
  };
  const child = spawn("/bin/sh", ["-c", script, launcher, ...args], { env, stdio: ["pipe", "inherit", "inherit"] });
  const exited = once(child, "close");
  const url = `http://localhost:${port}`; // another site than the console's 127.0.0.1
  await vi.waitFor(() => (child.exitCode === null ? adminToken(url) : ""), { timeout: startTimeoutMs, interval: 500 });
  if (child.exitCode !== null) throw new Error("Keycloak did not start; install it with .ci/brokers keycloak");
  return {
    url,
    admin: async (method, path, body) => {
      const headers = { Authorization: `Bearer ${await adminToken(url)}`, "Content-Type": "application/json" };
      const response = await fetch(`${url}/admin/realms${path}`, { method, headers, body: body ? JSON.stringify(body) : null });
      if (!response.ok) throw new Error(`${method} ${path}: ${response.status} ${await response.text()}`);
      return response.headers.get("Location")?.split("/").at(-1) ?? "";
    },
    stop: async () => {
      child.stdin.end();
      await exited;
    },
  };
}
