/** Selects a client's transport. */

import type { Config } from "../api/options.js";
import { fetchPost } from "./fetch-post.js";
import { unaryCaller } from "./http.js";
import { nodePost } from "./node-post.js";
import { type RPC, connectRPC, httpRPC } from "./rpc.js";

export interface ClientTransport {
  readonly rpc: RPC;
  readonly close: () => void;
}

/** Uses the `transport` or `fetch` option if one is set. Otherwise it prefers Node's HTTP client to the global fetch. */
export function newTransport({ transport, fetch, url, apiKey }: Config): ClientTransport {
  // The caller owns the connections of a custom transport.
  const close = (): void => undefined;
  if (transport !== undefined) return { rpc: connectRPC(transport, apiKey), close };
  const pool = (fetch === undefined ? nodePost() : undefined) ?? fetchPost(fetch ?? globalThis.fetch);
  return { rpc: httpRPC(unaryCaller(url, pool), apiKey), close: pool.close };
}
