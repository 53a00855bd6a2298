import { defineConfig } from "vitest/config";
import { soak } from "./test/soak.js";
import { resolveFrom } from "./test/versions/resolve.js";

// These patterns assign each test file to exactly one of the Vitest projects below. "default" gets all remaining files.
const release = "test/package/**/*.test.ts";
const integration = "test/**/*.integration.test.ts";
/** Only `make soak` runs this test, which takes over ten minutes. */
const workerSoak = "test/**/*.soak.test.ts";
/** This test runs along with the default ones. It measures the heap, so it needs its own Node flags. */
const heap = "test/core/completed-cache.test.ts";
/** Background threads, the optimizer and bytecode flushing would change the heap at unpredictable times. */
const heapFlags = ["--expose-gc", "--single-threaded", "--no-opt", "--no-flush-bytecode"];
/** This test needs the timers of Node's `fetch`, which do not survive test/isolation.ts. */
const frozen = "test/client/frozen.test.ts";
/** These replace or reload modules, which must not affect other files. */
const mocking = ["test/consumer/library-checks.test.ts", "test/core/lost-work.test.ts"];
/** These use sockets or processes. They run apart from the files that count fake timers, which late I/O could upset. */
const io = [
  "test/{http,runtimes}/*.test.ts",
  "test/client/{blocked,do-batch,http,http2,key-file,refusals,server,streams}.test.ts",
  "test/consumer/lambda.test.ts",
  "test/failopen/journal-node.test.ts",
  "test/otel/server.test.ts",
];
/** Long end-to-end scenarios, which `make test` leaves to `.ci/run`. None of them may hold shared vectors. */
const long = [
  "test/consumer/{circuit,crash,crash-hold,crash-last-try,health,retry-schedule,unavailable-function}.test.ts",
  "test/resilience/resilience.test.ts",
];
const longIo = ["test/*/real.test.ts", "test/http/{disconnect,sessions,slow-client}.test.ts"];
const all = "test/**/*.test.ts";
const elsewhere = [release, integration, workerSoak, heap, frozen, ...mocking, ...io, ...long, ...longIo];
/** Some test folders install their own packages, which can include tests. */
const installed = "**/node_modules/**";

// Timeouts only end a test that hangs. They are far above what a busy machine needs.
const timeoutMs = soak(300_000, 1_800_000);
const common = {
  testTimeout: timeoutMs,
  hookTimeout: timeoutMs,
  setupFiles: ["test/setup.ts"],
  // Test code runs too briefly to repay the optimizing compiler.
  execArgv: ["--no-opt"],
  // The cache knows a plugin only by its name, so one project would get the imports that another one resolved.
  fsModuleCache: false,
};
// These hooks download packages and build applications, while other CI steps compete for the CPU.
const installing = { ...common, hookTimeout: 1_800_000 };
const sharedProcess = {
  ...common,
  isolate: false,
  setupFiles: ["test/isolation.ts", ...common.setupFiles],
  // The tests create many short-lived objects. A larger young generation needs fewer collections.
  execArgv: [...common.execArgv, "--min-semi-space-size=64", "--max-semi-space-size=64", "--single-threaded-gc"],
};

const ormTests = "test/orm/orm.integration.test.ts";
/** The tests that use a peer or a database library. */
const peerTests = [
  "test/http/{apps,conformance,disconnect,jwt,native-request,node,sessions,slow-client,stacks,web,webhook}.test.ts",
  "test/otel/*.test.ts",
  "test/client/http2.test.ts",
  "test/pg/inbox.integration.test.ts",
  ormTests,
];
/** These repeat tests with the versions in a folder of test/versions. */
const versionProjects = [
  { name: "versions-quick", folder: "oldest", include: ["test/versions/too-old.ts", "test/http/{jwt,node,web}.test.ts"] },
  { name: "versions-oldest", folder: "oldest", include: peerTests },
  { name: "versions-oldest-prisma", folder: "oldest-prisma", include: [ormTests] },
].map(({ name, folder, include }) => ({
  plugins: [resolveFrom(folder)],
  test: {
    ...installing,
    name,
    include: ["test/versions/resolved.ts", ...include],
    provide: { versionsFolder: folder },
    globalSetup: ["test/global-setup-integration.ts", "test/versions/global-setup.ts"],
  },
}));

export default defineConfig({
  test: {
    globalSetup: ["test/global-setup.ts"],
    // Leave CPU for the Go tests, which run at the same time.
    maxWorkers: 2,
    projects: [
      { test: { ...installing, name: "release", include: [release] } },
      {
        test: {
          ...installing,
          name: "integration",
          include: [integration],
          exclude: [installed, release],
          globalSetup: ["test/global-setup-integration.ts"],
        },
      },
      ...versionProjects,
      ...Object.entries({ workers: "true", "workers-http": "false" }).map(([name, streams]) => ({
        test: { ...common, name, include: [workerSoak], execArgv: [], env: { WARIFU_SOAK_STREAMS: streams } },
      })),
      { test: { ...common, name: "default-heap", include: [heap], execArgv: heapFlags } },
      { test: { ...common, name: "default-frozen", include: [frozen] } },
      { test: { ...common, name: "default-mocking", include: mocking } },
      { test: { ...sharedProcess, name: "default-io", include: io, exclude: [integration, ...longIo] } },
      { test: { ...sharedProcess, name: "default", include: [all], exclude: [installed, ...elsewhere] } },
      { test: { ...sharedProcess, name: "long", include: long } },
      { test: { ...sharedProcess, name: "long-io", include: longIo } },
    ],
  },
});
