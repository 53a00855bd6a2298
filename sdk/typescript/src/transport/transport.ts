/** Selects a client's transport. */

import type { Config } from "../api/options.js";
import type { Pairing } from "../batch/lane.js";
import { fetchPost } from "./fetch-post.js";
import { unaryCaller } from "./http.js";
import { nodePost } from "./node-post.js";
import { type RPC, connectRPC, httpRPC } from "./rpc.js";
import { StreamPool } from "./stream-pool.js";
import { socketLoader } from "./websocket.js";

export interface ClientTransport {
  readonly rpc: RPC;
  /** Set if the transport can use streams. */
  readonly pairing?: Pairing | undefined;
  readonly close: () => void;
}

/** Uses the `transport` or `fetch` option if one is set. Otherwise it prefers Node's HTTP client, and adds streams. */
export function newTransport({ transport, fetch, url, apiKey, logger }: Config): ClientTransport {
  // The caller owns the connections of a custom transport.
  if (transport !== undefined) return { rpc: connectRPC(transport, apiKey), close: () => undefined };
  const pool = (fetch === undefined ? nodePost(url) : undefined) ?? fetchPost(fetch ?? globalThis.fetch);
  const loadSockets = fetch === undefined ? socketLoader(pool.agent) : undefined; // streams would bypass a custom fetch
  const http = unaryCaller(url, pool, () => streams?.offered());
  const streams = loadSockets && new StreamPool({ url, loadSockets, http, onTimeout: pool.retire, logger });
  const close = (): void => {
    streams?.close();
    pool.close();
  };
  return { rpc: httpRPC(streams?.call ?? http, apiKey), pairing: streams, close };
}
