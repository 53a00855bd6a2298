import { randomUUID } from "node:crypto";
import { deflateSync, gzipSync } from "node:zlib";
import { fromJson, type JsonObject, toBinary } from "@bufbuild/protobuf";
import { StructSchema } from "@bufbuild/protobuf/wkt";
import { afterAll, describe, expect, it, onTestFinished, vi } from "vitest";
import { idempotent, rawContent } from "../../src/fetch.js";
import { joinKey } from "../../src/http/bytes.js";
import { requestDigest } from "../../src/http/fingerprint.js";
import { protobufContent } from "../../src/protobuf.js";
import { createMemoryServer } from "../../src/testing.js";
import { loadVectors } from "../vectors.js";
import { closeAll, middlewareOptions, serve } from "./apps.js";
import { type Options, routedApps } from "./routed-apps.js";

afterAll(closeAll);

const types = ["application/grpc", "application/grpc-web+proto", "application/connect+json"];

it.each(types)("refuses %s, unless the call has no key and needs none", async (type) => {
  const handler = vi.fn(() => new Response());
  const wrapped = idempotent(middlewareOptions({ optional: true }), handler);
  const send = (headers: Record<string, string>) =>
    wrapped(new Request("http://api.example/s.S/Pay", { method: "POST", headers: { ...headers, "Content-Type": type } }));
  const refused = await send({ "Idempotency-Key": "k1" });
  expect(refused.status).toBe(415);
  expect(await refused.text()).toContain("rpc-unsupported");
  expect((await send({})).status).toBe(200);
  expect(handler).toHaveBeenCalledOnce();
});

function memoryBackend() {
  const backend = createMemoryServer().client();
  onTestFinished(() => backend.close());
  return backend;
}

const { cases } = loadVectors("http-proto.json", { cases: { name: "string", body: "string", canonical: "string" } });

it.each(cases)("claims the same digests as Go: $name", async ({ body, canonical }) => {
  const backend = memoryBackend();
  const claim = vi.spyOn(backend, "do");
  const wrapped = idempotent(middlewareOptions({ backend, fingerprint: protobufContent() }), () => new Response());
  const headers = { "Idempotency-Key": "k1", "Content-Type": "application/proto" };
  await wrapped(new Request("http://api.example/pay?q", { method: "POST", headers, body: Buffer.from(body, "hex") }));
  const digest = (scheme: string, hex: string) => requestDigest(scheme, "POST", "/pay", joinKey("q", Buffer.from(hex, "hex")));
  const expected = [await digest("http-raw-sha256/v1", body), await digest("http-proto-sha256/v1", canonical)];
  expect(claim.mock.lastCall?.[0].digests).toEqual(expected);
});

const encode = (message: JsonObject) => toBinary(StructSchema, fromJson(StructSchema, message));
const first = encode({ a: 1, b: { x: 1, y: 2 }, list: [1, 2] });
const reordered = encode({ list: [1, 2], b: { y: 2, x: 1 }, a: 1 });
const changed = encode({ a: 1, b: { x: 1, y: 2 }, list: [2, 1] });

describe.each(Object.entries(routedApps))("binary Protobuf in %s", (name, create) => {
  async function setup(change: Partial<Options> = {}, key: string = randomUUID()) {
    const optIn = name === "fetch" || name === "hono" ? { fingerprint: protobufContent() } : {};
    const url = await serve(
      await create(middlewareOptions({ backend: memoryBackend(), ...optIn, ...change }), () => ({ status: 201 })),
    );
    return async (body: Uint8Array | string, more: Record<string, string> = {}): Promise<string> => {
      const headers = { "Idempotency-Key": key, "Content-Type": "application/proto", ...more };
      const response = await fetch(`${url}/orders/1`, { method: "POST", headers, body: Buffer.from(body) });
      return response.headers.has("Idempotent-Replayed") ? "replay" : String(response.status);
    };
  }

  it("ignores the order of map entries and the compression, but not the order of a list", async () => {
    const send = await setup();
    expect([await send(first), await send(reordered), await send(changed)]).toEqual(["201", "replay", "422"]);
    expect(await send(gzipSync(reordered), { "Content-Encoding": "gzip" })).toBe("replay");
    expect(await send(deflateSync(reordered), { "Content-Encoding": "Deflate" })).toBe("replay");
    expect(await send(reordered, { "Content-Type": "Application/X-Protobuf; a=b" })).toBe("replay");
    expect(await send(reordered, { "Content-Type": "application/octet-stream" })).toBe("422");
  });

  it.each([
    ["an unknown encoding", "br", (body: Uint8Array) => body],
    ["invalid gzip", "gzip", (body: Uint8Array) => body],
    ["too much content", "gzip", (body: Uint8Array) => gzipSync(Buffer.concat([body, encode({ pad: "x".repeat(2000) })]))],
  ])("compares a body with %s as bytes", async (_, encoding, pack) => {
    const send = await setup({ requestBytesMax: 1000 });
    const post = (body: Uint8Array) => send(pack(body), { "Content-Encoding": encoding });
    expect([await post(first), await post(first), await post(reordered)]).toEqual(["201", "replay", "422"]);
  });

  it("replays a record that has only the digest of the bytes", async () => {
    const backend = memoryBackend();
    const [before, after] = [await setup({ backend, fingerprint: rawContent() }, "k"), await setup({ backend }, "k")];
    expect([await before(first), await before(reordered), await after(first)]).toEqual(["201", "422", "replay"]);
  });
});

it("protobufContent compares forms like the default fingerprint", async () => {
  const wrapped = idempotent(
    middlewareOptions({ backend: memoryBackend(), fingerprint: protobufContent() }), () => new Response(),
  );
  for (const form of ["a=1&b=2", "b=2&a=1"]) {
    const init = { method: "POST", headers: { "Idempotency-Key": "k1" }, body: new URLSearchParams(form) };
    expect((await wrapped(new Request("http://api.example/pay", init))).status).toBe(200);
  }
});
