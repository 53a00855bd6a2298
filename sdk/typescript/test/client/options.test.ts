/** Tests client options beyond the shared vectors, which refusals.test.ts runs. */

import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { createClient } from "../../src/index.js";
import { setupFailOpen, useFakeTime, advanceTime } from "../failopen/fake.js";

beforeEach(useFakeTime);
afterEach(() => vi.useRealTimers());

// With these URLs, every call would fail or go elsewhere. That would look like an outage, and the client would fail open.
test.each([
  "http://user:secret@warifu.example", "https://warifu.example?tenant=1", "https://warifu.example/path?tenant=1",
  "https://warifu.example/#here", "https:///path", "https://warifu example",
])("createClient rejects the URL %s", (url) => {
  expect(() => createClient({ url, apiKey: "wf_key" })).toThrow("must be http(s)://host:port");
});

test.each(["http://[::1]:8080", "https://warifu.example/a/path/", "HTTPS://warifu.example", "https://warifu.example/@team"])(
  "createClient accepts the URL %s",
  async (url) => {
    await createClient({ url, apiKey: "wf_key" }).close();
  },
);

test("an infinite timeout is capped at the longest timer, instead of firing immediately", async () => {
  const timeouts: (number | undefined)[] = [];
  const { client, fake } = await setupFailOpen({ tryTimeoutMs: Infinity, closeTimeoutMs: Infinity });
  const transport = fake.transport;
  const other = createClient({
    tryTimeoutMs: Infinity,
    transport: { ...transport, unary: (m, signal, ms, ...rest) => (timeouts.push(ms), transport.unary(m, signal, ms, ...rest)) },
  });
  expect(await other.policy("billing")).toMatchObject({ version: "1" });
  await other.close();
  expect(timeouts).toEqual([2 ** 31 - 1]);

  // The handler runs unprotected during the outage. With no timeout, close waits until it can report that run.
  fake.down();
  await client.do({ consumer: "billing", id: "e" }, () => undefined);
  let closed = false;
  const closing = client.close().then(() => { closed = true; });
  await advanceTime(60_000);
  expect(closed).toBe(false);
  fake.up();
  await advanceTime(1000);
  await closing;
});
