import { afterAll, beforeAll, describe, it, vi } from "vitest";
import { type Client, createClient } from "../../src/client.js";
import { type DevServer, startDev } from "../../src/testing/dev.js";
import { cases, closeConnections, runCase, type Subject, tagged } from "./cases.js";
import { type Running, startHttp } from "../listen.js";
import { startGo, startProxy } from "./processes.js";
import { frameworks } from "./servers.js";

/**
 * Declares the cases for each named server: a Go framework, "proxy", or a key of `frameworks`.
 * All of `frameworks` are started, over one Warifu server. The returned function finds a server by name.
 */
export function conformanceTests(names: readonly string[]): (name: string) => Subject {
  const servers = new Map<string, Running>();
  let dev: DevServer;
  let client: Client;

  beforeAll(async () => {
    // Hono's server logs truncated streams, which some cases cause on purpose.
    const report = console.error;
    vi.spyOn(console, "error").mockImplementation((...args: readonly unknown[]) => {
      if (!(args[0] instanceof Error && args[0].message === "the response could not be stored")) report(...args);
    });
    dev = await startDev();
    client = createClient({ url: dev.url, apiKey: dev.apiKey });
    const env = { WARIFU_URL: dev.url, WARIFU_API_KEY: dev.apiKey };
    for (const name of names.filter((n) => !(n in frameworks))) {
      servers.set(name, await (name === "proxy" ? startProxy(env) : startGo(name, env)));
    }
    for (const [name, listener] of Object.entries(frameworks)) servers.set(name, await startHttp(await listener(client)));
  });

  afterAll(async () => {
    vi.restoreAllMocks();
    closeConnections();
    for (const server of servers.values()) await server.close();
    await client.close();
    await dev.stop();
  });

  function subject(name: string): Subject {
    const url = servers.get(name)?.url;
    if (url === undefined) throw new Error(`${name} did not start`);
    return { name, url };
  }

  // Every server must respond identically, whatever its language and framework.
  describe.each(names)("%s", { concurrent: true }, (name) => {
    it.each(cases.filter((c) => c.across !== true && !tagged([name], c.except)))("$name", async (c) => {
      await runCase(c, subject(name), subject(name));
    });
  });

  return subject;
}
