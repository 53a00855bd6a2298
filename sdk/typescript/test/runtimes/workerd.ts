/** Runs workerd/app.js in workerd, with a backend that counts its effects and can cut it off from Warifu. */

import { spawn } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { writeFile } from "node:fs/promises";
import { Agent, type IncomingMessage, type ServerResponse } from "node:http";
import { createRequire } from "node:module";
import { join } from "node:path";
import type { Readable } from "node:stream";
import { exportJWK, generateKeyPair, SignJWT } from "jose";
import { rolldown } from "rolldown";
import { root } from "../built.js";
import { type Fixture, installFixture } from "../install.js";
import { startHttp } from "../listen.js";
import { forward } from "./site.js";

const keys = await generateKeyPair("ES256");
const token = await new SignJWT({ sub: "ann" }).setProtectedHeader({ alg: "ES256" }).setExpirationTime("1d").sign(keys.privateKey);
const jwks = JSON.stringify({ keys: [await exportJWK(keys.publicKey)] });

export async function installWorkerd(): Promise<Fixture> {
  const fixture = await installFixture("test/runtimes/workerd");
  const resolve = { alias: { "@warifu/client$": join(root, "dist/index.mjs"), "@warifu/client": join(root, "dist") }, extensions: [".js", ".mjs"] };
  const input = join(root, "test/runtimes/workerd/app.js");
  const bundle = await rolldown({ input, platform: "browser", external: ["cloudflare:workers"], resolve });
  await bundle.write({ file: join(fixture.folder, "bundle.js"), format: "esm", minify: true, codeSplitting: false });
  await bundle.close();
  return fixture;
}

export interface Settings {
  readonly url: string;
  readonly apiKey: string;
  readonly consumer: string;
  readonly compatibilityDate?: string;
  /** The backend queues calls to Warifu beyond this number. Default: no limit. */
  readonly callsInFlightMax?: number;
  readonly leaseMs?: number;
  readonly waitMs?: number;
}

export class Backend {
  readonly effects: string[] = [];
  /** Makes every call to Warifu fail. */
  down = false;
  failedCompletions = 0;
  /** Runs during each effect. */
  during: () => unknown = () => undefined;
  /** Each belongs to a request with the header X-End, and ends it. */
  readonly endings: ServerResponse[] = [];

  constructor(private readonly api: string, private readonly agent: Agent) {}

  readonly serve = (request: IncomingMessage, response: ServerResponse): void => {
    const [, route, key = ""] = request.url!.split("/");
    if (route === "effect") {
      this.effects.push(key);
      void Promise.resolve(this.during()).then(() => response.end("done"));
    } else if (route === "end") this.endings.push(response);
    else if (route === "jwks") setTimeout(() => response.end(jwks), 100); // long enough for requests to overlap
    else if (this.down) {
      if (key === "BatchComplete") this.failedCompletions++;
      response.writeHead(503).end();
    } else forward(request, response, this.api, this.agent);
  };
}

export async function startWorker({ folder }: Fixture, options: Settings) {
  const { compatibilityDate = "2026-06-01", callsInFlightMax = Infinity, ...settings } = options;
  const agent = new Agent({ keepAlive: true, maxSockets: callsInFlightMax });
  const backend = new Backend(settings.url, agent);
  const server = await startHttp(backend.serve);
  const binding = JSON.stringify(JSON.stringify({ ...settings, url: server.url, backend: server.url }));
  const config = join(folder, `${randomUUID()}.capnp`);
  await writeFile(config, `using Workerd = import "/workerd/workerd.capnp";
    const config :Workerd.Config = (
      services = [
        (name = "app", worker = (
          modules = [(name = "bundle.js", esModule = embed "bundle.js")],
          bindings = [(name = "SETTINGS", json = ${binding})],
          compatibilityDate = "${compatibilityDate}")),
        (name = "internet", network = (allow = ["127.0.0.1/32"]))],
      sockets = [(name = "http", address = "127.0.0.1:0", http = (), service = "app")]);`);
  const program = (createRequire(config)("workerd") as { default: string }).default;
  const child = spawn(program, ["serve", config, "--control-fd=3"], { stdio: ["ignore", "ignore", "pipe", "pipe"] });
  let log = "";
  child.stderr!.on("data", (data: Buffer) => (log += data.toString()));
  const closed = once(child, "close");
  const failed = closed.then(() => Promise.reject(new Error(`workerd exited:\n${log}`)));
  const [line] = (await Promise.race([once(child.stdio[3] as Readable, "data"), failed])) as [Buffer];
  const { port } = JSON.parse(line.toString()) as { port: number };
  const post = async (route: string, key = "k", { end = false, signal = null as AbortSignal | null } = {}) => {
    const headers = { "Idempotency-Key": key, Authorization: `Bearer ${token}`, ...(end && { "X-End": "1" }) };
    const response = await fetch(`http://127.0.0.1:${port}/${route}`, { method: "POST", headers, signal });
    return { status: response.status, text: await response.text(), eventId: response.headers.get("idempotency-event-id") ?? key };
  };
  const stop = async (): Promise<void> => {
    child.kill("SIGKILL");
    await closed;
    await server.close();
    agent.destroy();
  };
  return { backend, post, stop };
}
