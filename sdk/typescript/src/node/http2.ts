/** An HTTP/2 transport for Node, with TLS or without it (h2c). */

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
  // Load @connectrpc/connect-node on first use, so that programs that never use HTTP/2 need not install it.
  let loading: Promise<Transport> | undefined;
  const inner = (): Promise<Transport> => (loading ??= load(options));
  return {
    unary: async (...call) => (await inner()).unary(...call),
    stream: async (...call) => (await inner()).stream(...call),
  };
}

/**
 * Builds a transport that closes its connection if a request times out and the server has been silent for half of that
 * timeout. Connect's pings do not reliably detect a dead connection, because Connect cancels a ping's timeout whenever
 * the last open request ends.
 */
async function load({ url: baseUrl, ...rest }: HTTP2Options): Promise<Transport> {
  const { Http2SessionManager, createConnectTransport } = await import("@connectrpc/connect-node");
  const { Code, ConnectError } = await import("@connectrpc/connect");
  const { nodeOptions } = rest as { nodeOptions?: object }; // undeclared options, such as TLS settings, pass through
  const sessionManager = new Http2SessionManager(baseUrl, rest, nodeOptions);
  const transport = createConnectTransport({ baseUrl, httpVersion: "2", useBinaryFormat: true, sessionManager, ...rest });
  let silentSinceMs = 0;
  return {
    ...transport,
    unary: async (method, signal, timeoutMs, ...call) => {
      const sentMs = performance.now();
      try {
        const response = await transport.unary(method, signal, timeoutMs, ...call);
        silentSinceMs = performance.now();
        return response;
      } catch (error) {
        const timedOut = signal?.aborted !== true && ConnectError.from(error).code === Code.DeadlineExceeded;
        if (timedOut && performance.now() - Math.max(sentMs, silentSinceMs) >= (timeoutMs ?? Infinity) / 2) {
          silentSinceMs = performance.now(); // requests that time out together must not close the next connection
          sessionManager.abort(new ConnectError("the connection went silent", Code.Unavailable));
        }
        throw error;
      }
    },
  };
}
