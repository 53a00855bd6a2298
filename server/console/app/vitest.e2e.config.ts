import { defineConfig } from "vitest/config";

// Runs the built console in Chromium against a real server. `--mode bench` selects the benchmarks.
export default defineConfig(({ mode }) => ({
  test: {
    include: [mode === "bench" ? "test/e2e/*.bench.ts" : "test/e2e/*.e2e.ts"],
    globalSetup: ["test/e2e/global-setup.ts"],
    maxWorkers: 2,
    // Timeouts only end a test that hangs. They are far above what a busy machine needs.
    testTimeout: 900_000,
    hookTimeout: 900_000,
    expect: { poll: { timeout: 120_000 } },
  },
}));
