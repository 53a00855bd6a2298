/** Posting in Node by its own HTTP client, which is found at run time: other platforms load nothing for it. */

import type * as nodeHTTP from "node:http";
import type * as nodeHTTPS from "node:https";
import { onAbort } from "../runtime/abort.js";
import type { Pool, HTTPResponse } from "./http.js";
import { BodyBuffer } from "./http.js";

/** An idle connection is given up before a proxy or server does, which would lose a request. */
const idleMs = 4000;

/** Undefined anywhere but in Node, and in a Node before 20.16. */
export function nodePost(): Pool | undefined {
  const load = builtinLoader();
  if (load === undefined) return undefined;
  // What Node has under this name, and the next one.
  const http = load("node:http") as typeof nodeHTTP;
  const https = load("node:https") as typeof nodeHTTPS; // the same
  const agentOptions = { keepAlive: true, timeout: idleMs };
  let plain: nodeHTTP.Agent | undefined;
  let secure: nodeHTTPS.Agent | undefined;
  const newRequest = (url: string, headers: nodeHTTP.OutgoingHttpHeaders): nodeHTTP.ClientRequest => {
    const to = new URL(url);
    return to.protocol === "https:"
      ? https.request(to, { method: "POST", headers, agent: (secure ??= new https.Agent(agentOptions)) })
      : http.request(to, { method: "POST", headers, agent: (plain ??= new http.Agent(agentOptions)) });
  };
  return {
    post: (url, headers, body, signal) => send(newRequest(url, { ...headers, "content-length": body.length }), body, signal),
    retire: () => {
      for (const idle of Object.values((secure ?? plain)?.freeSockets ?? {}).flat()) idle?.destroy();
    },
    close: () => {
      plain?.destroy();
      secure?.destroy();
    },
  };
}

function send(request: nodeHTTP.ClientRequest, body: Uint8Array, signal: AbortSignal): Promise<HTTPResponse> {
  return new Promise((resolve, reject) => {
    const ended = <T>(end: (value: T) => void) => (value: T): void => {
      unsubscribe();
      end(value);
    };
    const failed = ended(reject);
    let responded = false;
    const unsubscribe = onAbort(signal, () => request.destroy());
    request.on("response", (response) => {
      responded = true;
      read(response, ended(resolve), failed);
    });
    request.on("error", failed);
    // What is answered by another protocol ends without an error or a response. After a
    // response it is that which says how it ended: its end may come later than this.
    request.on("close", () => {
      if (!responded) failed(new Error("closed without a response"));
    });
    request.end(body);
    if (signal.aborted) request.destroy();
  });
}

function read(response: nodeHTTP.IncomingMessage, resolve: (reply: HTTPResponse) => void, reject: (error: unknown) => void): void {
  const parts = new BodyBuffer();
  const end = (body: Uint8Array | undefined): void => {
    resolve({ status: response.statusCode ?? 0, type: response.headers["content-type"] ?? null, body });
  };
  response.on("data", (part: Uint8Array) => {
    if (parts.add(part)) return;
    end(undefined);
    response.destroy();
  });
  response.on("error", reject);
  response.on("close", () => {
    reject(new Error("closed during the response"));
  });
  response.on("end", () => {
    end(parts.joined());
  });
}

interface Process {
  readonly release?: { readonly name?: string };
  readonly versions?: Readonly<Record<string, string | undefined>>;
  readonly getBuiltinModule?: (name: string) => unknown;
}

/** Finds modules of Node's; undefined where this is none, whatever it has of it. */
function builtinLoader(): ((name: string) => unknown) | undefined {
  // Nobody declares them for every platform; what is there is looked at before it is used.
  const { process, navigator } = globalThis as { process?: Process; navigator?: { userAgent?: string } };
  const { release, versions } = process ?? {};
  if (release?.name !== "node" || versions?.["bun"] !== undefined || versions?.["deno"] !== undefined) return undefined;
  if (navigator !== undefined && navigator.userAgent?.startsWith("Node.js") !== true) return undefined; // a worker's, or a page's
  return process?.getBuiltinModule;
}
