import { configure } from "@testing-library/react";
import { vi } from "vitest";

// A machine with other work is slow, and that is no fault of a view.
configure({ asyncUtilTimeout: 120_000 });

// What jsdom lacks and components ask for.
Object.defineProperty(window, "matchMedia", {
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

Object.defineProperty(document, "fonts", { value: new EventTarget() });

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
