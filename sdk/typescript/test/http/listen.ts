/** Servers of this process. */

import { createServer, type RequestListener, type Server } from "node:http";
import type { AddressInfo } from "node:net";

/** A server that runs. */
export interface Running {
  readonly url: string;
  close(): Promise<void>;
}

/** Starts a server of this process. */
export async function start(listener: RequestListener): Promise<Running> {
  // An idle timeout could close a connection just as a slow client reuses it.
  const server: Server = createServer({ keepAliveTimeout: 0 }, listener);
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  const { port } = server.address() as AddressInfo; // cast: of a TCP server
  return {
    url: `http://127.0.0.1:${String(port)}`,
    close: async () => {
      server.closeAllConnections();
      await new Promise((resolve) => server.close(resolve));
    },
  };
}
