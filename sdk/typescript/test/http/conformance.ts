import { afterAll, beforeAll, describe, expect, it, vi } from "vitest";
import { type Client, createClient } from "../../src/client.js";
import { type DevServer, startDev } from "../../src/testing/dev.js";
import { cases, close, run, type Subject } from "./cases.js";
import { type Running, start } from "./listen.js";
import { frameworks, startGo } from "./servers.js";

const names = ["go", ...Object.keys(frameworks)];
const servers = new Map<string, Running>();
let dev: DevServer;
let client: Client;

beforeAll(async () => {
  // The server below reports streams that break off, as some are told to here.
  const report = console.error;
  vi.spyOn(console, "error").mockImplementation((...what: readonly unknown[]) => {
    if (!(what[0] instanceof Error && what[0].message === "the response could not be stored")) report(...what);
  });
  dev = await startDev();
  client = createClient({ url: dev.url, apiKey: dev.apiKey });
  servers.set("go", await startGo({ WARIFU_URL: dev.url, WARIFU_API_KEY: dev.apiKey }));
  for (const [name, listener] of Object.entries(frameworks)) servers.set(name, await start(await listener(client)));
});

afterAll(async () => {
  vi.restoreAllMocks();
  close();
  for (const server of servers.values()) await server.close();
  await client.close();
  await dev.stop();
});

function subject(name: string): Subject {
  const url = servers.get(name)?.url;
  if (url === undefined) throw new Error(`${name} did not start`);
  return { name, url };
}

// Every server answers alike, whatever its language and framework.
describe.each(names)("%s", { concurrent: true }, (name) => {
  it.each(cases.filter((c) => c.across !== true))("$name", async (c) => {
    await run(c, subject(name), subject(name));
  });
});

// And each knows what another did: replicas of one service need not be of one language.
describe("across", { concurrent: true }, () => {
  const across = cases.filter((c) => c.across === true);
  // Each adapter once, and either direction twice: what is stored and read is one module's in each language.
  const pairs = [["go", "express"], ["fastify", "go"], ["go", "hono"], ["fetch", "go"]] as const;
  it.each(pairs)("from %s to %s", async (here, there) => {
    expect(across.length).toBeGreaterThan(0);
    for (const c of across) await run(c, subject(here), subject(there));
  });
});
