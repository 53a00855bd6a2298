import { once } from "node:events";
import { type ServerHttp2Stream, constants, createServer } from "node:http2";
import { Code } from "@connectrpc/connect";
import { expect, onTestFinished, test, vi } from "vitest";
import { ClaimService } from "../../src/gen/warifu/v1/claim_pb.js";
import { http2Transport } from "../../src/node/http2.js";
import { listen } from "../listen.js";

interface Call {
  readonly stream: ServerHttp2Stream;
  readonly session: NonNullable<ServerHttp2Stream["session"]>;
  readonly result: Promise<unknown>;
}

/** Returns a function that starts a call at the given time, and resolves when the server has it. */
async function setup(maxConnectionAgeMs: number): Promise<(atMs: number) => Promise<Call>> {
  const server = createServer();
  const url = `http://127.0.0.1:${await listen(server)}`;
  const now = vi.spyOn(performance, "now");
  onTestFinished(() => {
    now.mockRestore();
    server.close();
  });
  const transport = http2Transport({ url, maxConnectionAgeMs });
  return async (atMs) => {
    now.mockReturnValue(atMs);
    const result = transport.unary(ClaimService.method.lookup, undefined, undefined, {}, {});
    const [stream] = (await once(server, "stream")) as [ServerHttp2Stream];
    const { session } = stream.resume().on("error", () => undefined);
    if (session === undefined) throw new Error("the stream is closed");
    onTestFinished(() => {
      session.destroy();
    });
    return { stream, session, result };
  };
}

async function finish(call: Call): Promise<Call["session"]> {
  call.stream.respond({ ":status": 200, "content-type": "application/proto" });
  call.stream.end();
  await call.result;
  return call.session;
}

test("a connection past its maximum age gets no new calls, and closes after its last one", async () => {
  const start = await setup(1000);
  const waiting = await start(0);
  expect(await finish(await start(499))).toBe(waiting.session);
  const second = await finish(await start(1000));
  expect(second).not.toBe(waiting.session);

  const closed = [waiting.session, second].map((session) => new Promise((resolve) => session.on("close", resolve)));
  await finish(waiting);
  await finish(await start(2000));
  await Promise.all(closed);
});

test("a maximum age of 0 keeps the connection forever", async () => {
  const start = await setup(0);
  expect(await finish(await start(0))).toBe(await finish(await start(1e9)));
});

test.each([-1, NaN])("an age of %d is rejected", (maxConnectionAgeMs) => {
  expect(() => http2Transport({ url: "http://127.0.0.1", maxConnectionAgeMs })).toThrow(TypeError);
});

test("a refused stream fails as Unavailable, so that it can be retried", async () => {
  const { stream, result } = await (await setup(0))(0);
  stream.close(constants.NGHTTP2_REFUSED_STREAM);
  await expect(result).rejects.toMatchObject({ code: Code.Unavailable });
});
