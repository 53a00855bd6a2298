/** Serves a page and its script on loopback, and proxies the API under the same origin so that a browser needs no CORS. */

import { type Agent, type IncomingMessage, request, type ServerResponse } from "node:http";
import { type RunningHttp, startHttp } from "../listen.js";

export function serveSite(script: string, api: string): Promise<RunningHttp> {
  const pages = new Map([
    ["/", { type: "text/html", body: '<!doctype html><link rel="icon" href="data:,"><script type="module" src="/bundle.js"></script>' }],
    ["/bundle.js", { type: "text/javascript", body: script }],
  ]);
  return startHttp((req, res) => {
    const page = pages.get(req.url ?? "");
    if (page === undefined) {
      forward(req, res, api);
      return;
    }
    res.writeHead(200, { "content-type": page.type }).end(page.body);
  });
}

export function forward(req: IncomingMessage, res: ServerResponse, api: string, agent?: Agent): void {
  const onward = request(new URL(req.url ?? "/", api), { method: req.method, headers: req.headers, agent }, (response) => {
    res.writeHead(response.statusCode ?? 502, response.headers);
    response.pipe(res);
  });
  onward.once("error", (error) => res.writeHead(502).end(error.message));
  req.pipe(onward);
}
