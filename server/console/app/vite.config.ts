import react from "@vitejs/plugin-react";
import { defineConfig } from "vitest/config";

// Asset URLs are relative, because only the server knows the console's path and can make them absolute. The build must
// be reproducible: `make console-check` compares its output with the committed ../dist.
export default defineConfig({
  base: "./",
  plugins: [react()],
  build: {
    outDir: "../dist",
    emptyOutDir: true,
    target: "es2022",
    // The content security policy forbids the polyfill's inline script.
    modulePreload: { polyfill: false },
    assetsInlineLimit: 0,
    reportCompressedSize: false,
    // Otherwise each module that a lazy page shares with the first load gets a small file, which compresses badly.
    rolldownOptions: { output: { codeSplitting: { groups: [{ name: "app", tags: ["$initial"] }] } } },
  },
  test: {
    environment: "jsdom",
    include: ["test/**/*.test.{ts,tsx}"],
    // Loading jsdom and the component libraries costs more than the tests. The setup file resets the rest between files.
    isolate: false,
    maxWorkers: 1,
    setupFiles: ["test/setup.ts"],
    testTimeout: 300_000,
  },
});
