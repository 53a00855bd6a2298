import { create, toBinary } from "@bufbuild/protobuf";
import { Code, ConnectError, type Transport } from "@connectrpc/connect";
import type { SaveRequest } from "../../src/gen/warifu/v1/claim_pb.js";
import { ErrorInfoSchema, type Reason } from "../../src/gen/warifu/v1/error_pb.js";
import { createClient } from "../../src/index.js";
import type { createMemoryServer } from "../../src/testing.js";

/** Returns a client whose saves of steps fail for as long as `saves.reason` is set. Its other calls reach the server. */
export function withFailingSaves(server: ReturnType<typeof createMemoryServer>, reason: Reason) {
  const link = server.newLink();
  const saves: { reason: Reason | undefined } = { reason };
  const unary: Transport["unary"] = (method, signal, timeoutMs, header, input, values) => {
    const hasSteps = method.name === "Save" && (input as unknown as SaveRequest).items.some(({ steps }) => steps.length > 0);
    if (!hasSteps || saves.reason === undefined) return link.transport.unary(method, signal, timeoutMs, header, input, values);
    const error = new ConnectError("the save failed", Code.Unknown);
    const info = create(ErrorInfoSchema, { reason: saves.reason, notApplied: true });
    error.details = [{ type: ErrorInfoSchema.typeName, value: toBinary(ErrorInfoSchema, info) }];
    return Promise.reject(error);
  };
  return { client: createClient({ apiKey: link.apiKey, transport: { ...link.transport, unary } }), saves, link };
}
