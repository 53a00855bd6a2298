import { getEventListeners } from "node:events";
import { expect, test } from "vitest";
import { onAbort } from "../../src/runtime/abort.js";
import { createMemoryServer } from "../../src/testing.js";

test("onAbort adds one listener for many callbacks, and calls each subscribed one once", () => {
  const { signal, abort } = controller();
  const called: number[] = [];
  const unsubscribers = Array.from({ length: 100 }, (_, i) => onAbort(signal, () => called.push(i)));
  expect(getEventListeners(signal, "abort")).toHaveLength(1);
  unsubscribers[7]?.();
  abort();
  abort();
  expect(called).toEqual(Array.from({ length: 100 }, (_, i) => i).filter((i) => i !== 7));
});

test("a callback that is subscribed twice is called twice", () => {
  const { signal, abort } = controller();
  let calls = 0;
  const count = (): void => {
    calls++;
  };
  onAbort(signal, count)();
  onAbort(signal, count);
  onAbort(signal, count);
  abort();
  expect(calls).toBe(2);
});

test("one signal shared by many calls leaks no listener and causes no warning", async () => {
  const warnings: string[] = [];
  const warned = (warning: Error): void => {
    warnings.push(warning.name);
  };
  process.on("warning", warned);
  const client = createMemoryServer().client();
  const { signal } = new AbortController();
  const all = Array.from({ length: 64 }, (_, i) =>
    client.do({ consumer: "billing", id: String(i) }, () => undefined, { signal, timeoutMs: 60_000 }),
  );
  expect((await Promise.all(all)).every((r) => r.accepted)).toBe(true);
  expect(getEventListeners(signal, "abort")).toEqual([]);
  await client.close();
  process.off("warning", warned);
  expect(warnings).toEqual([]);
});

function controller(): { signal: AbortSignal; abort: () => void } {
  const c = new AbortController();
  return { signal: c.signal, abort: () => { c.abort(); } };
}
