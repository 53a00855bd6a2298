// JavaScript, since the tool's own types need packages that are not for us.

import { defineConfig } from "tsdown";

export default defineConfig({
  /** Every subpath of package.json's `exports`, and where its source is. */
  entry: {
    index: "src/index.ts",
    consumer: "src/consumer.ts",
    digest: "src/digest/index.ts",
    express: "src/express.ts",
    fastify: "src/fastify.ts",
    fetch: "src/fetch.ts",
    hono: "src/hono.ts",
    jetstream: "src/brokers/jetstream.ts",
    json: "src/json.ts",
    kafka: "src/brokers/kafka.ts",
    node: "src/node.ts",
    otel: "src/otel.ts",
    pg: "src/pg.ts",
    rabbitmq: "src/brokers/rabbitmq.ts",
    sqs: "src/brokers/sqs.ts",
    testing: "src/testing.ts",
    "testing/dev": "src/testing/dev.ts",
    webhook: "src/webhook.ts",
  },
  format: ["esm", "cjs"],
  dts: true,
  // `await using` is in no `lib` that people have already.
  banner: { dts: '/// <reference lib="esnext.disposable" />' },
  // Browsers, workers and every server read the same files.
  platform: "neutral",
  target: "es2022",
  outDir: "dist",
  // `.mjs` and `.cjs` name their format, whatever package.json says around them.
  fixedExtension: true,
  // What is not ours is installed beside us, and never copied into our files.
  deps: { neverBundle: [/^node:/], onlyBundle: [] },
  failOnWarn: true,
  checks: { pluginTimings: false },
  // Left alone, the bundler's own few functions land in the file that needs them most; that
  // may be one for servers, which the client would then load.
  outputOptions: { codeSplitting: { groups: [{ name: "runtime", test: /rolldown\/runtime/ }] } },
  logLevel: "warn",
});
