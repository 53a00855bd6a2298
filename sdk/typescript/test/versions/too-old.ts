import { createRequire } from "node:module";
import type fastify from "fastify";
import { expect, test } from "vitest";
import { idempotency } from "../../src/fastify.js";
import { MemoryBackend } from "../http/memory.js";

test("Fastify 4.18 refuses the plugin at startup", async () => {
  const app = (createRequire(new URL("oldest/", import.meta.url))("fastify-too-old") as typeof fastify)();
  const start = async (): Promise<void> => {
    await app.register(idempotency, { backend: new MemoryBackend(), consumer: "api", principal: () => "ada" });
  };
  await expect(start()).rejects.toMatchObject({ code: "FST_ERR_PLUGIN_VERSION_MISMATCH" });
});
