/** Plain RPC clients, without the SDK's batching, retries or caching. */

import { type Client, createClient, type Interceptor, type Transport } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-web";
import { ClaimService } from "../../src/gen/warifu/v1/claim_pb.js";

export type RawClient = Client<typeof ClaimService>;

export function rawClient(url: string, apiKey: string): RawClient {
  const options = { baseUrl: url, useBinaryFormat: true, interceptors: [bearer(apiKey)] };
  return createClient(ClaimService, createConnectTransport(options));
}

/** Like `rawClient`, for a transport that does not support interceptors. */
export function rawClientOver(transport: Transport, apiKey: string): RawClient {
  return createClient(ClaimService, {
    ...transport,
    unary: (method, signal, timeoutMs, header, input, values) => {
      const headers = new Headers(header);
      headers.set("Authorization", `Bearer ${apiKey}`);
      return transport.unary(method, signal, timeoutMs, headers, input, values);
    },
  });
}

function bearer(apiKey: string): Interceptor {
  return (next) => (request) => {
    request.header.set("Authorization", `Bearer ${apiKey}`);
    return next(request);
  };
}
