import { createHmac } from "node:crypto";
import express from "express";
import { expect, it, vi } from "vitest";
import { reject } from "../../src/do/handler-error.js";
import { checkAccepted, createReceiver, pointerKey, type Receiver, type ReceiverOptions } from "../../src/webhook.js";
import { MemoryBackend } from "./memory.js";
import { startHttp } from "../listen.js";

// Tests the webhook receiver, and `checkAccepted`, with which a sender verifies that its delivery was accepted.
const sign = (body: string | Uint8Array): string => createHmac("sha256", "shared").update(body).digest("hex");

function newReceiver(change: Partial<ReceiverOptions>): Receiver {
  return createReceiver({
    backend: new MemoryBackend(),
    consumer: "webhooks",
    id: pointerKey("/id"),
    sender: (request, body) => {
      if (request.lines("X-Signature")[0] !== sign(body)) throw new Error("wrong signature");
      return request.lines("X-Shop")[0] ?? "";
    },
    handle: () => undefined,
    ...change,
  });
}

function delivery(shop: string, body: string, signature = sign(body)): Request {
  return new Request("http://service/hooks", { method: "POST", body, headers: { "X-Shop": shop, "X-Signature": signature } });
}

// Each row has the shop, the body, the delivery ID, the running total and whether it is accepted. Go tests the same table.
it("each delivery has one effect per sender, and its duplicates get the same confirmation", async () => {
  let total = 0;
  const hooks = newReceiver({
    handle: (d) => {
      const { snacks } = JSON.parse(new TextDecoder().decode(d.body)) as { snacks: unknown }; // cast: the bodies below
      if (typeof snacks !== "number") throw reject();
      expect([d.grant.consumer, d.request.lines("X-Shop")[0]]).toStrictEqual(["webhooks", d.sender]);
      total += snacks;
    },
  });
  for (const [shop, body, id, sum, accepted] of [
    ["a", '{"id":"snack-7","snacks":7}', "snack-7", 7, true], ["a", '{"id":"snack-7","snacks":7}', "snack-7", 7, true],
    ["a", '{"id":"snack-7","snacks":8}', "snack-7", 7, false], ["a", '{"id":"snack-8","snacks":7}', "snack-8", 14, true],
    ["b", '{"id":"snack-7","snacks":7}', "snack-7", 21, true], ["a", '{"id":"bad","snacks":"x"}', "bad", 21, true],
    ["a", '{"id":"bad","snacks":"x"}', "bad", 21, true],
  ] as const) {
    const got = await hooks.fetch(delivery(shop, body));
    if (accepted) expect([got.status, await got.clone().text()]).toStrictEqual([200, `{"id":"${id}","accepted":true}`]);
    expect([await checkAccepted(got, id), total]).toStrictEqual([{ accepted, proof: true }, sum]);
  }
}); // prettier-ignore

it("a wrong signature gets 403, and the handler does not run", async () => {
  const handle = vi.fn();
  const got = await newReceiver({ handle }).fetch(delivery("a", '{"id":"o-1"}', "x"));
  expect([got.status, await got.json(), handle.mock.calls.length]).toMatchObject([403, { accepted: false }, 0]);
});

it("one error lists every missing option", () => {
  for (const want of ["backend", "consumer", "a sender", "id is", "handle"]) {
    expect(() => createReceiver({} as never), want).toThrow(want); // cast: what plain JavaScript may pass
  }
});

it("the Node adapter works behind a raw body parser, and allows only POST", async () => {
  const hooks = newReceiver({});
  const app = express().use(express.raw({ type: () => true }));
  app.use((req, res, next) => { hooks.node(req, res).catch(next); });
  const server = await startHttp(app);
  const { body, headers } = { body: '{"id":"o-1"}', headers: { "X-Shop": "a", "X-Signature": sign('{"id":"o-1"}') } };
  expect(await checkAccepted(await fetch(server.url, { method: "POST", body, headers }), "o-1")).toStrictEqual({ accepted: true, proof: true });
  const get = await fetch(server.url);
  expect([get.status, get.headers.get("allow")]).toStrictEqual([405, "POST"]);
  await server.close();
});

// Only the same ID with the boolean true proves acceptance. "none" means that the response proves nothing. Go tests the same
// cases.
it.each<[string, number, string, "yes" | "no" | "none"]>([
  ["accepted", 200, '{"id":"o-1","accepted":true}', "yes"],
  ["accepted, with extra members", 202, ' {"accepted" : true, "id" : "\\u006f-1", "more": [{"accepted":false}]} ', "yes"],
  ["not accepted", 200, '{"id":"o-1","accepted":false}', "no"],
  ["not accepted, as a problem", 422, '{"type":"…","id":"o-1","accepted":false}', "no"],
  ["a status alone", 200, "", "none"], ["a page", 200, "<html>OK</html>", "none"], ["OK", 200, '"OK"', "none"], ["true", 200, "true", "none"],
  ["an empty object", 200, "{}", "none"], ["no ID", 200, '{"accepted":true}', "none"], ["another order's", 200, '{"id":"o-2","accepted":true}', "none"],
  ["another order's no", 200, '{"id":"o-2","accepted":false}', "none"], ["another case", 200, '{"id":"O-1","accepted":true}', "none"],
  ["a longer ID", 200, '{"id":"o-10","accepted":true}', "none"], ["a number", 200, '{"id":1,"accepted":true}', "none"],
  ["a list", 200, '[{"id":"o-1","accepted":true}]', "none"], ["nested", 200, '{"data":{"id":"o-1","accepted":true}}', "none"],
  ["text", 200, '{"id":"o-1","accepted":"true"}', "none"], ["one", 200, '{"id":"o-1","accepted":1}', "none"],
  ["null", 200, '{"id":"o-1","accepted":null}', "none"], ["nothing", 200, '{"id":"o-1"}', "none"], ["another name", 200, '{"id":"o-1","Accepted":true}', "none"],
  ["twice", 200, '{"id":"o-1","accepted":false,"accepted":true}', "none"], ["two IDs", 200, '{"id":"o-2","id":"o-1","accepted":true}', "none"],
  [
    "trailing data", 200, '{"id":"o-1","accepted":true}{"id":"o-1","accepted":false}', "none",
  ], ["cut off", 200, '{"id":"o-1","accepted":true', "none"],
  ["a server error", 500, '{"id":"o-1","accepted":true}', "none"], ["a redirect", 302, '{"id":"o-1","accepted":true}', "none"],
  ["an oversized body", 200, `{"id":"o-1","accepted":true${" ".repeat(64 << 10)}}`, "none"],
])("checkAccepted: %s", async (_name, status, body, want) => {
  const got = await checkAccepted(new Response(body, { status }), "o-1");
  expect(got.proof ? (got.accepted ? "yes" : "no") : "none").toBe(want);
  if (!got.proof) expect(got.reason).toContain("no proof that the delivery was accepted");
}); // prettier-ignore

it("an empty ID or a truncated response does not prove acceptance", async () => {
  expect((await checkAccepted(new Response('{"id":"","accepted":true}'), "")).accepted).toBe(false);
  const broken = new ReadableStream({ start: (out) => { out.enqueue(new TextEncoder().encode('{"id":"o-1","accepted":true}')); }, pull: (out) => { out.error(new Error("gone")); } });
  expect(await checkAccepted(new Response(broken), "o-1")).toMatchObject({ accepted: false, proof: false });
});
