import { getRequestListener } from "@hono/node-server";
import { Hono } from "hono";
import { afterEach, expect, it } from "vitest";
import { idempotent } from "../../src/hono.js";
import { closeAll, middlewareOptions, post, serve } from "./apps.js";
import { MemoryBackend } from "./memory.js";

afterEach(closeAll);

// This test has its own file, because any other listener replaces the global Request.
it("replays under a Node server that keeps the global Request", async () => {
  let runs = 0;
  const hono = new Hono().use(idempotent(middlewareOptions({ backend: new MemoryBackend() })));
  hono.post("/orders", async (c) => c.text(`${String(++runs)} ${await c.req.text()}`, 201));
  const listener = getRequestListener(hono.fetch, { overrideGlobalObjects: false });
  const url = await serve((req, res) => void listener(req, res));
  expect([(await post(url)).status, (await post(url)).status, runs]).toEqual([201, 201, 1]);
});
