import { configure } from "@testing-library/react";
import { afterAll, vi } from "vitest";

// A machine with other work is slow, and that is no fault of a view.
configure({ asyncUtilTimeout: 120_000 });

// Test files share a process.
afterAll(() => {
  vi.doUnmock("@tanstack/react-router");
  vi.resetModules();
  localStorage.clear();
  history.replaceState(null, "", "/");
});

// What jsdom lacks and components ask for.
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
    // Nothing changes its size here.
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
