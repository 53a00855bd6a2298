import react from "@vitejs/plugin-react";
import { defineConfig } from "vitest/config";

// The server knows below which path it is, so what is built is relative, and the server
// makes it absolute. Builds of the same sources are the same bytes.
export default defineConfig({
  base: "./",
  plugins: [react()],
  build: {
    outDir: "../dist",
    emptyOutDir: true,
    target: "es2022",
    // It would need a script within the page.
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
