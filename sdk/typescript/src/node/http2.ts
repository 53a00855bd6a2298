/** HTTP/2 for Node: one connection for all requests, also in the clear (h2c). */

import type { Transport } from "@connectrpc/connect";

/** Options for `http2Transport`. */
export interface HTTP2Options {
  /** The server's URL, such as "https://warifu.example". */
  readonly url: string;
  /** How long an idle connection stays open. Default: 15 minutes. */
  readonly idleConnectionTimeoutMs?: number;
}

/**
 * Creates a transport for `createClient({ transport, apiKey })` that sends all requests over one HTTP/2 connection.
 * It requires `@connectrpc/connect-node`, and a server or proxy that supports HTTP/2. Warifu supports it with and
 * without TLS.
 */
export function http2Transport(options: HTTP2Options): Transport {
  const { url: baseUrl, ...rest } = options;
  // Loaded when it is used: who wants the journal alone need not have it.
  let made: Promise<Transport> | undefined;
  const inner = (): Promise<Transport> =>
    (made ??= import("@connectrpc/connect-node").then(({ createConnectTransport }) =>
      createConnectTransport({ baseUrl, httpVersion: "2", useBinaryFormat: true, ...rest }),
    ));
  return {
    unary: async (...call) => (await inner()).unary(...call),
    stream: async (...call) => (await inner()).stream(...call),
  };
}
