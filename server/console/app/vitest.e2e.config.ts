import { defineConfig } from "vitest/config";

// Runs the built console in Chromium against a real server. `--mode bench` selects the benchmarks.
export default defineConfig(({ mode }) => ({
  test: {
    include: [mode === "bench" ? "test/e2e/*.bench.ts" : "test/e2e/*.e2e.ts"],
    globalSetup: ["test/e2e/global-setup.ts"],
    maxWorkers: 2,
    testTimeout: 240_000,
    hookTimeout: 300_000,
  },
}));
