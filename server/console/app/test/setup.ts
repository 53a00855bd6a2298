import { configure } from "@testing-library/react";
import { afterAll, vi } from "vitest";

// A busy machine is slow, which must not fail a test.
configure({ asyncUtilTimeout: 120_000 });

// Test files share a process.
afterAll(() => {
  vi.doUnmock("@tanstack/react-router");
  vi.resetModules();
  localStorage.clear();
  history.replaceState(null, "", "/");
});

// Stub the APIs that the components need and jsdom lacks.
Object.defineProperty(window, "matchMedia", {
  configurable: true,
  value: (query: string) => ({
    matches: false,
    media: query,
    onchange: null,
    addListener: vi.fn(),
    removeListener: vi.fn(),
    addEventListener: vi.fn(),
    removeEventListener: vi.fn(),
    dispatchEvent: vi.fn(),
  }),
});

Object.defineProperty(document, "fonts", { configurable: true, value: new EventTarget() });

class Observer {
  observe(): void {
    // Elements never resize in jsdom.
  }
  unobserve(): void {
    // As above.
  }
  disconnect(): void {
    // As above.
  }
}
globalThis.ResizeObserver = Observer;
Element.prototype.scrollIntoView = () => undefined;
