// This file is JavaScript, because tsdown's type declarations import packages that are not installed.

import { defineConfig } from "tsdown";

/**
 * The client uses only the enums of the generated descriptors. The bundler inlines them but keeps an empty import, for which
 * Node would load all of protobuf-es.
 */
const dropEmptyImports = {
  name: "drop-empty-imports",
  generateBundle(_, files) {
    const emptyImport = /^(import "\.\/\w+_pb-.+\.mjs"|require\("\.\/\w+_pb-.+\.cjs"\));\n/gm;
    for (const file of Object.values(files)) if (file.type === "chunk") file.code = file.code.replace(emptyImport, "");
  },
};

/**
 * Declarations keep an empty import of each package that only internal types use. An application may lack its types,
 * such as Node's in a browser project.
 */
const dropEmptyTypeImports = {
  name: "drop-empty-type-imports",
  generateBundle(_, files) {
    for (const file of Object.values(files)) {
      if (file.type === "chunk" && /\.d\.[cm]ts$/.test(file.fileName)) file.code = file.code.replace(/^import "[^.].*";\n/gm, "");
    }
  },
};

export default defineConfig({
  /** The source file of each subpath in package.json's `exports`. */
  entry: {
    index: "src/index.ts",
    "index-node": "src/index-node.ts",
    consumer: "src/consumer.ts",
    digest: "src/digest/index.ts",
    express: "src/express.ts",
    fastify: "src/fastify.ts",
    fetch: "src/fetch.ts",
    hono: "src/hono.ts",
    jetstream: "src/brokers/jetstream.ts",
    json: "src/json.ts",
    jwt: "src/jwt.ts",
    kafka: "src/brokers/kafka.ts",
    lambda: "src/brokers/sqs-lambda.ts",
    node: "src/node.ts",
    observe: "src/observe.ts",
    otel: "src/otel.ts",
    pg: "src/pg.ts",
    protobuf: "src/protobuf.ts",
    rabbitmq: "src/brokers/rabbitmq.ts",
    sqs: "src/brokers/sqs.ts",
    testing: "src/testing.ts",
    "testing/dev": "src/testing/dev.ts",
    webhook: "src/webhook.ts",
  },
  format: ["esm", "cjs"],
  dts: true,
  // The types for `await using` are not in a project's default `lib`.
  banner: { dts: '/// <reference lib="esnext.disposable" />' },
  // Browsers, workers and server runtimes load the same files.
  platform: "neutral",
  target: "es2022",
  outDir: "dist",
  // The extensions `.mjs` and `.cjs` fix the module format, regardless of `type` in package.json.
  fixedExtension: true,
  // Dependencies are never bundled.
  deps: { neverBundle: [/^node:/], onlyBundle: [] },
  plugins: [dropEmptyImports, dropEmptyTypeImports],
  failOnWarn: true,
  checks: { pluginTimings: false },
  inputOptions: {
    // Merging chunks would put the descriptors, and so protobuf-es, into the chunks that every client loads.
    experimental: { chunkOptimization: false },
    // An application's bundle is smaller with the constants inlined.
    optimization: { inlineConst: { mode: "all" } },
  },
  // Give the bundler's runtime helpers a separate chunk. They could otherwise land in a Node-only chunk, which the
  // client would then load in a browser.
  outputOptions: { codeSplitting: { groups: [{ name: "runtime", test: /rolldown\/runtime/ }] } },
  logLevel: "warn",
});
