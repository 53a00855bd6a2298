/** Loopback servers in the test's own process. */

import { once } from "node:events";
import { createServer, type RequestListener, type Server as HttpServer } from "node:http";
import type { AddressInfo, Server } from "node:net";

export interface Running {
  readonly url: string;
  close(): Promise<void>;
}

export interface RunningHttp extends Running, AsyncDisposable {
  readonly server: HttpServer;
}

/** Makes a TCP server listen on a free port, and returns the port. */
export async function listen(server: Server, host = "127.0.0.1"): Promise<number> {
  await once(server.listen(0, host), "listening");
  return (server.address() as AddressInfo).port;
}

/** Starts an HTTP server. Closing it also ends its connections. */
export async function startHttp(listener: RequestListener, host = "127.0.0.1"): Promise<RunningHttp> {
  // An idle timeout could close a connection just as a slow client reuses it.
  const server = createServer({ keepAliveTimeout: 0 }, listener);
  const port = await listen(server, host);
  const close = async (): Promise<void> => {
    server.closeAllConnections();
    await new Promise((resolve) => server.close(resolve));
  };
  return { url: `http://${host.includes(":") ? `[${host}]` : host}:${port}`, server, close, [Symbol.asyncDispose]: close };
}
