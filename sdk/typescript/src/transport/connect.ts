/** Adapts a Connect transport. This module is loaded only if the client has the `transport` option. */

import type { DescMessage, DescMethodUnary, MessageInitShape } from "@bufbuild/protobuf";
import { ClaimService } from "../gen/warifu/v1/claim_pb.js";
import type { ConnectAdapter } from "./rpc-caller.js";

/** Calls the transport directly. Connect's generic client also supports streams, and would enlarge the bundle. */
export const connectCaller: ConnectAdapter =
  (transport) =>
  async (name, input, options) => {
    // Every method of the service is unary.
    const method = ClaimService.method[name] as DescMethodUnary;
    // The SDK's messages have the same runtime shape as protobuf-es initializers.
    const message = input as MessageInitShape<DescMessage>;
    const reply = await transport.unary(method, options.signal, options.timeoutMs, options.headers, message);
    return reply.message as never; // the descriptor determines the output type
  };
