/** The calls of the service over any of Connect's transports. Loaded when a client is given one. */

import type { DescMessage, DescMethodUnary, MessageInitShape } from "@bufbuild/protobuf";
import { headersOf, type ConnectAdapter } from "./rpc-caller.js";
import { ClaimService } from "../gen/warifu/v1/claim_pb.js";

/** Connect's own client is for services of any shape, streams among them, and larger than this one needs. */
export const connectCaller: ConnectAdapter =
  (transport, apiKey) =>
  async (name, input, options) => {
    // One of the nine, as any of them.
    const method = ClaimService.method[name] as DescMethodUnary;
    // The two kinds of messages differ in how they are typed only.
    const message = input as MessageInitShape<DescMessage>;
    const reply = await transport.unary(method, options.signal, options.timeoutMs, headersOf(apiKey, options), message);
    return reply.message as never; // the method's own output, by the descriptor
  };
