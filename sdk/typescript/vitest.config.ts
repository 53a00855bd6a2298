import { defineConfig } from "vitest/config";
import { soak } from "./test/soak.js";

// These patterns assign each test file to exactly one of the Vitest projects below. "default" gets all remaining files.
const release = "test/package/**/*.test.ts";
const integration = "test/**/*.integration.test.ts";
/** This test runs along with the default ones. It measures the heap, so it needs its own Node flags. */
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
    // Leave CPU for the Go tests, which run at the same time.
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
      // Keep Vitest's one process per file. In a shared process, a spy on a fake timer can leak into the next file and
      // hang it.
      { test: { ...shared, name: "default", include: [all], exclude: [release, integration, heap] } },
    ],
  },
});
