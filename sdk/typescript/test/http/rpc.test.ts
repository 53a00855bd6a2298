/** Connect, gRPC and gRPC-Web clients against a Connect server behind the middleware. */

import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { connect, createServer, type IncomingHttpHeaders } from "node:http2";
import type { AddressInfo } from "node:net";
import { gzipSync } from "node:zlib";
import { Code, ConnectError, createClient, type Transport } from "@connectrpc/connect";
import { connectNodeAdapter, createConnectTransport, createGrpcWebTransport } from "@connectrpc/connect-node";
import type express from "express";
import { afterAll, beforeAll, expect, it, vi } from "vitest";
import { type Client, createClient as createWarifu } from "../../src/client.js";
import { idempotent } from "../../src/express.js";
import { type IdempotencyOptions, idempotent as wrapFetch } from "../../src/fetch.js";
import { ClaimService } from "../../src/gen/warifu/v1/claim_pb.js";
import { joinKey } from "../../src/http/bytes.js";
import { canonicalProto } from "../../src/http/canonical-proto.js";
import { type DevServer, startDev } from "../../src/testing/dev.js";
import { vectorsFolder } from "../vectors.js";
import { app, closeAll, options, serve } from "./apps.js";

let dev: DevServer;
let backend: Client;

beforeAll(async () => {
  dev = await startDev();
  backend = createWarifu({ url: dev.url, apiKey: dev.apiKey });
});

afterAll(async () => {
  await closeAll();
  await backend.close();
  await dev.stop();
});

const vectors = JSON.parse(readFileSync(new URL("http-proto.json", vectorsFolder), "utf8")) as {
  cases: { name: string; body: string; canonical: string }[];
};

it.each(vectors.cases)("canonical Protobuf: $name", ({ body, canonical }) => {
  expect(canonicalProto(Buffer.from("q"), Buffer.from(body, "hex"))).toEqual(joinKey("q", Buffer.from(canonical, "hex")));
});

/** Serves Complete, whose request has a map. `call` returns "ok", or the error's code and the start of its message. */
async function setup(change: Partial<IdempotencyOptions<express.Request>> = {}) {
  const complete = vi.fn(() => ({}));
  const handler = connectNodeAdapter({ routes: (router) => router.rpc(ClaimService.method.complete, complete) });
  const guarded = app({ backend, consumer: randomUUID(), ...change }, (request, response) => { handler(request, response); });
  const to = { baseUrl: await serve(guarded), httpVersion: "1.1" } as const;
  const call = (transport: Transport, key: string, metadata: Record<string, string> = {}) =>
    createClient(ClaimService, transport)
      .complete({ completion: { metadata } }, { headers: key ? { "Idempotency-Key": key } : {} })
      .then(() => "ok", (e: unknown) => `${Code[ConnectError.from(e).code]} ${ConnectError.from(e).rawMessage.replace(/:.*/, "")}`);
  return { complete, call, url: to.baseUrl, unary: createConnectTransport(to), web: createGrpcWebTransport(to) };
}

it("refuses gRPC-Web, unless the call has no key and needs none", async () => {
  const { complete, call, web } = await setup({ optional: true });
  expect([await call(web, "k1"), await call(web, "")]).toEqual(["Unimplemented rpc-unsupported", "ok"]);
  expect(complete).toHaveBeenCalledOnce();
});

it("refuses a Connect stream with an end-of-stream message", async () => {
  const { url } = await setup();
  const response = await fetch(url, { method: "POST", headers: { "Content-Type": "application/connect+proto" } });
  const body = Buffer.from(await response.arrayBuffer());
  expect([response.status, body[0], body.readUInt32BE(1)]).toEqual([200, 2, body.length - 5]);
  expect(JSON.parse(body.subarray(5).toString())).toMatchObject({ error: { code: "unimplemented" } });
});

it("refuses gRPC with a status in the HTTP/2 trailers", async () => {
  const middleware = idempotent(options());
  const next = vi.fn();
  // cast: the compatibility API of HTTP/2 has the members that the middleware uses
  const server = createServer((request, response) => void middleware(request as never, response as never, next)).listen(0, "127.0.0.1");
  await once(server, "listening");
  const session = connect(`http://127.0.0.1:${String((server.address() as AddressInfo).port)}`);
  try {
    const stream = session.request({ ":method": "POST", "content-type": "application/grpc", "idempotency-key": "k1" }).end().resume();
    const [trailers] = (await once(stream, "trailers")) as [IncomingHttpHeaders];
    expect(trailers["grpc-status"]).toBe("12");
    expect(next).not.toHaveBeenCalled();
  } finally {
    session.destroy();
    server.close();
  }
});

it("replays a unary Connect call whose map has another order, and sends errors that the client can read", async () => {
  const { complete, call, unary } = await setup();
  expect([
    await call(unary, "k1", { a: "1", b: "2" }),
    await call(unary, "k1", { b: "2", a: "1" }),
    await call(unary, "k1", { a: "2", b: "1" }),
    await call(unary, ""),
  ]).toEqual(["ok", "ok", "InvalidArgument key-reused", "InvalidArgument key-missing"]);
  expect(complete).toHaveBeenCalledOnce();
});

it("does not store a cancelled Connect call", async () => {
  const { complete, call, unary } = await setup({ serverErrors: "RELEASE" });
  complete.mockImplementationOnce(() => { throw new ConnectError("stopped", Code.Canceled); });
  expect([await call(unary, "k1"), await call(unary, "k1")]).toEqual(["Canceled stopped", "ok"]);
});

it("decompresses a binary request, and does not replay an omitted message as an empty one", async () => {
  const handler = wrapFetch(options({ backend, responseBytesMax: 4 }), () => new Response("too large"));
  const send = async (body: Uint8Array, encoding: string) => {
    const headers = { "Idempotency-Key": "k1", "Content-Type": "application/proto", "Content-Encoding": encoding };
    const response = await handler(new Request("http://api.example/s.S/Pay", { method: "POST", headers, body: new Uint8Array(body) }));
    await response.arrayBuffer();
    return response.status;
  };
  const message = Uint8Array.of(8, 1);
  expect([await send(message, "br"), await send(message, "identity"), await send(gzipSync(message), "gzip")]).toEqual([415, 200, 410]);
});
