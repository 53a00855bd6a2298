/** An HTTP/2 transport for Node, with TLS or without it (h2c). */

import type { Transport } from "@connectrpc/connect";

/** Options for `http2Transport`. */
export interface HTTP2Options {
  /** The server's URL, such as "https://warifu.example". */
  readonly url: string;
  /** How long an idle connection stays open. Default: 15 minutes. */
  readonly idleConnectionTimeoutMs?: number;
  /**
   * The transport moves to a new connection after half to all of this time, so that a load balancer can give work to
   * new servers. Requests in flight finish on the old one. 0 means no limit. Default: 30 seconds.
   */
  readonly maxConnectionAgeMs?: number;
}

const connectionAgeDefaultMs = 30_000;

/**
 * Creates a transport for `createClient({ transport, apiKey })` that sends all requests over one HTTP/2 connection.
 * It requires `@connectrpc/connect-node`, and a server or proxy that supports HTTP/2. Warifu supports it with and
 * without TLS.
 */
export function http2Transport(options: HTTP2Options): Transport {
  const { maxConnectionAgeMs: ageMs = connectionAgeDefaultMs, ...rest } = options;
  if (!(ageMs >= 0)) throw new TypeError("warifu: maxConnectionAgeMs must be 0 or more");
  // Load @connectrpc/connect-node on first use, so that programs that never use HTTP/2 need not install it.
  let current: Connection | undefined;
  let streaming: Promise<Transport> | undefined;
  const connection = (): Connection => {
    const nowMs = performance.now();
    if (current === undefined || nowMs >= current.expiresMs) {
      current?.retire();
      current = new Connection(load(rest), ageMs === 0 ? Infinity : nowMs + ageMs * (1 - Math.random() / 2));
    }
    return current;
  };
  const inFlight = new WeakSet();
  return {
    unary: (...call) => {
      // The client repeats a silent renewal with the same message. That must not go to the same frozen server.
      const [, , , , message] = call;
      const repeated = inFlight.has(message);
      const used = repeated ? new Connection(load(rest), 0) : connection();
      inFlight.add(message);
      return used.use((transport) => transport.unary(...call)).finally(() => {
        if (repeated) used.retire();
        else inFlight.delete(message);
      });
    },
    // A stream outlives this call, so it gets a connection that is never replaced. The SDK itself opens none.
    stream: async (...call) => (await (streaming ??= load(rest))).stream(...call),
  };
}

interface ClosableTransport extends Transport {
  close(): void;
}

/** Counts a connection's requests, so that it can close after the last one. */
class Connection {
  readonly #transport: Promise<ClosableTransport>;
  #loaded: ClosableTransport | undefined;
  #requests = 0;
  #retired = false;

  constructor(
    transport: Promise<ClosableTransport>,
    readonly expiresMs: number,
  ) {
    this.#transport = transport;
  }

  async use<T>(send: (transport: Transport) => Promise<T>): Promise<T> {
    this.#requests++;
    try {
      return await send((this.#loaded ??= await this.#transport));
    } finally {
      if (--this.#requests === 0 && this.#retired) this.#loaded?.close();
    }
  }

  retire(): void {
    this.#retired = true;
    if (this.#requests === 0) this.#loaded?.close();
  }
}

/**
 * Builds a transport that closes its connection if a request times out and the server has been silent for half of that
 * timeout. Connect's pings do not reliably detect a dead connection, because Connect cancels a ping's timeout whenever
 * the last open request ends.
 */
async function load({ url: baseUrl, ...rest }: HTTP2Options): Promise<ClosableTransport> {
  // Without a `catch`, esbuild fails to bundle a program that lacks this optional peer.
  const { Http2SessionManager, createConnectTransport } = await import("@connectrpc/connect-node").catch((cause: unknown) => {
    throw new Error("warifu: http2Transport cannot load @connectrpc/connect-node; install it", { cause });
  });
  const { Code, ConnectError } = await import("@connectrpc/connect");
  const { nodeOptions } = rest as { nodeOptions?: object }; // undeclared options, such as TLS settings, pass through
  const sessionManager = new Http2SessionManager(baseUrl, rest, nodeOptions);
  const transport = createConnectTransport({ baseUrl, httpVersion: "2", useBinaryFormat: true, sessionManager, ...rest });
  let silentSinceMs = 0;
  return {
    ...transport,
    close: () => {
      sessionManager.abort();
    },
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
        // A stopping server refuses the requests that cross its GOAWAY frame. Connect calls that an internal error.
        const { rawMessage } = ConnectError.from(error);
        throw rawMessage.endsWith("NGHTTP2_REFUSED_STREAM") ? new ConnectError(rawMessage, Code.Unavailable) : error;
      }
    },
  };
}
