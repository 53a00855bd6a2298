/** Sends requests with Node's HTTP modules. They are loaded at run time, so that bundles for other platforms omit them. */

import type * as nodeHTTP from "node:http";
import { builtinLoader } from "../runtime/node-builtins.js";
import { type HTTPResponse, type PendingRequest, type Pool, BodyBuffer } from "./http.js";
import { offersStream } from "./stream-offer.js";

/**
 * How long an idle connection is kept. The client must close it before a proxy or the server does, or a new request
 * could be sent on a connection that is just being closed.
 */
const idleMs = 4000;

/** Returns undefined unless the runtime is Node. */
export function nodePost(serverURL: string): Pool | undefined {
  const load = builtinLoader();
  if (load === undefined) return undefined;
  // `getBuiltinModule` is untyped here, and both modules have these members.
  const http = load(new URL(serverURL).protocol === "https:" ? "node:https" : "node:http") as Pick<typeof nodeHTTP, "Agent" | "request">;
  const agent = new http.Agent({ keepAlive: true, timeout: idleMs });
  return {
    agent,
    post: (url, headers, body, newConnection, onHandshake) => {
      const options = { method: "POST", headers: { ...headers, "content-length": body.length }, agent: !newConnection && agent };
      const request = http.request(new URL(url), options);
      if (!request.reusedSocket) request.on("socket", (socket) => socket.once("secureConnect", onHandshake));
      return send(request, body);
    },
    retire: () => {
      for (const idle of Object.values(agent.freeSockets).flat()) idle?.destroy();
    },
    close: () => agent.destroy(),
  };
}

function send(request: nodeHTTP.ClientRequest, body: Uint8Array): PendingRequest {
  const response = new Promise<HTTPResponse>((resolve, reject) => {
    let responded = false;
    request.on("response", (incoming) => {
      responded = true;
      read(incoming, resolve, reject);
    });
    request.on("error", reject);
    // A protocol upgrade closes the request without an error or a response. If there is a response, `read` settles the
    // promise, possibly after this event.
    request.on("close", () => {
      if (!responded) reject(new Error("closed without a response"));
    });
    request.end(body);
  });
  return { response, cancel: () => request.destroy() };
}

function read(response: nodeHTTP.IncomingMessage, resolve: (r: HTTPResponse) => void, reject: (error: unknown) => void): void {
  const parts = new BodyBuffer();
  const end = (body: Uint8Array | undefined): void => {
    const { statusCode = 0, headers } = response;
    resolve({ status: statusCode, type: headers["content-type"] ?? null, offersStream: offersStream((name) => headers[name]), body });
  };
  response.on("data", (part: Uint8Array) => {
    if (parts.add(part)) return;
    end(undefined);
    response.destroy();
  });
  response.on("error", reject);
  response.on("close", () => {
    if (!response.readableEnded) reject(new Error("closed during the response")); // an Error is slow to create
  });
  response.on("end", () => {
    end(parts.joined());
  });
}
