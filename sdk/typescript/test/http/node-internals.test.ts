import { createRequire } from "node:module";
import { Readable } from "node:stream";
import Fastify from "fastify";
import { afterEach, expect, it, vi } from "vitest";
import { idempotent } from "../../src/express.js";
import { idempotency } from "../../src/fastify.js";
import { installedOnFinished } from "../../src/http/node-internals.js";
import { middlewareOptions } from "./apps.js";

// The middleware depends on private parts of Node and Express. It checks them at startup, so that an upgrade fails loudly.

const require = createRequire(import.meta.url);

afterEach(() => vi.restoreAllMocks());

it("Express and Fastify refuse to start if a stream does not report that its data has arrived", async () => {
  const push = vi.spyOn(Readable.prototype, "push").mockReturnValue(false);
  expect(() => idempotent(middlewareOptions())).toThrow("_readableState");
  await expect(Fastify().register(idempotency, middlewareOptions())).rejects.toThrow("_readableState");
  push.mockRestore();
  expect(idempotent(middlewareOptions())).toBeTypeOf("function");
});

// The middleware delays on-finished's listeners through that package's private queue.
it("Express refuses to start if its on-finished package ignores the queue", () => {
  const real = installedOnFinished();
  const loaded = require.cache[createRequire(require.resolve("express")).resolve("on-finished")]!;
  expect(loaded.exports).toBe(real);
  loaded.exports = () => undefined;
  try {
    expect(() => idempotent(middlewareOptions())).toThrow("on-finished");
  } finally {
    loaded.exports = real;
  }
});
