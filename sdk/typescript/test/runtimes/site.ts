/** A web site on loopback: a page, its script, and the API under the same origin, as a browser wants it. */

import { createServer, type IncomingMessage, request, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";

export interface Site extends AsyncDisposable {
  readonly url: string;
}

export async function serveSite(script: string, api: string): Promise<Site> {
  const pages = new Map([
    ["/", { type: "text/html", body: '<!doctype html><link rel="icon" href="data:,"><script type="module" src="/bundle.js"></script>' }],
    ["/bundle.js", { type: "text/javascript", body: script }],
  ]);
  const server = createServer({ keepAliveTimeout: 0 }, (req, res) => {
    const page = pages.get(req.url ?? "");
    if (page === undefined) {
      forward(req, res, api);
      return;
    }
    res.writeHead(200, { "content-type": page.type }).end(page.body);
  });
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  // What listens on a host and a port has an address of this kind.
  const { port } = server.address() as AddressInfo;
  return {
    url: `http://127.0.0.1:${port}`,
    [Symbol.asyncDispose]: async () => {
      server.closeAllConnections();
      await new Promise((resolve) => server.close(resolve));
    },
  };
}

function forward(req: IncomingMessage, res: ServerResponse, api: string): void {
  const onward = request(new URL(req.url ?? "/", api), { method: req.method, headers: req.headers }, (answer) => {
    res.writeHead(answer.statusCode ?? 502, answer.headers);
    answer.pipe(res);
  });
  onward.once("error", (error) => res.writeHead(502).end(error.message));
  req.pipe(onward);
}
