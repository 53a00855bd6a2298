import react from "@vitejs/plugin-react";
import { defineConfig } from "vitest/config";

// Asset URLs are relative, because only the server knows the console's path. It makes them absolute
// at runtime. The build must be reproducible: `make console-check` compares it with dist.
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
  },
  test: {
    environment: "jsdom",
    include: ["test/**/*.test.{ts,tsx}"],
    setupFiles: ["test/setup.ts"],
    testTimeout: 300_000,
  },
});
