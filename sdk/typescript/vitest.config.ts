import { defineConfig } from "vitest/config";
import { soak } from "./test/soak.js";

// Each project excludes the ones before it, and the last takes the rest, so every file is in exactly one.
const release = "test/package/**/*.test.ts";
const integration = "test/**/*.integration.test.ts";
/** Part of the default tier. It measures the heap, so it needs its own flags. */
const heap = "test/core/completed-cache.test.ts";
/** Background threads, the optimizer and bytecode flushing would change the heap at unpredictable times. */
const heapFlags = ["--expose-gc", "--single-threaded", "--no-opt", "--no-flush-bytecode"];
const all = "test/**/*.test.ts";

// Timeouts only end a test that hangs. They are far above what a busy machine needs.
const timeoutMs = soak(300_000, 1_800_000);
const shared = { testTimeout: timeoutMs, hookTimeout: timeoutMs, setupFiles: ["test/setup.ts"] };

export default defineConfig({
  test: {
    globalSetup: ["test/global-setup.ts"],
    // Half of the machine: the tests of other languages run beside these.
    maxWorkers: 2,
    projects: [
      { test: { ...shared, name: "release", include: [release] } },
      {
        test: {
          ...shared,
          name: "integration",
          include: [integration],
          exclude: [release],
          globalSetup: ["test/global-setup-integration.ts"],
        },
      },
      { test: { ...shared, name: "default-heap", include: [heap], execArgv: heapFlags } },
      // Keep one process per file: in a shared one, a spy on a fake timer can outlive its file and hang the next.
      { test: { ...shared, name: "default", include: [all], exclude: [release, integration, heap] } },
    ],
  },
});
