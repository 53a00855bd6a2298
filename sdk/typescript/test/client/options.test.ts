/** Options beyond those that all languages share: see refusals.test.ts for these. */

import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { createClient } from "../../src/index.js";
import { failingOpen, fakeTime, pass } from "../failopen/fake.js";

beforeEach(fakeTime);
afterEach(() => vi.useRealTimers());

// Fetch refuses all of them at each call, or asks somewhere else: it would look like an outage, and open.
test.each([
  "http://user:secret@warifu.example", "https://warifu.example?tenant=1", "https://warifu.example/path?tenant=1",
  "https://warifu.example/#here", "https:///path", "https://warifu example",
])("no URL to call at: %s", (url) => {
  expect(() => createClient({ url, apiKey: "wf_key" })).toThrow("must be http(s)://host:port");
});

test.each(["http://[::1]:8080", "https://warifu.example/a/path/", "HTTPS://warifu.example", "https://warifu.example/@team"])(
  "a URL to call at: %s",
  async (url) => {
    await createClient({ url, apiKey: "wf_key" }).close();
  },
);

test("times that no timer takes are long, and not over at once", async () => {
  const timeouts: (number | undefined)[] = [];
  const { client, fake } = await failingOpen({ tryTimeoutMs: Infinity, closeTimeoutMs: Infinity });
  const transport = fake.transport;
  const other = createClient({
    tryTimeoutMs: Infinity,
    transport: { ...transport, unary: (m, signal, ms, ...rest) => (timeouts.push(ms), transport.unary(m, signal, ms, ...rest)) },
  });
  expect(await other.policy("billing")).toMatchObject({ version: "1" });
  await other.close();
  expect(timeouts).toEqual([2 ** 31 - 1]);

  fake.down();
  await client.do({ consumer: "billing", id: "e" }, () => undefined);
  let closed = false;
  const closing = client.close().then(() => { closed = true; });
  await pass(60_000);
  expect(closed).toBe(false);
  fake.up();
  await pass(1000);
  await closing;
});
