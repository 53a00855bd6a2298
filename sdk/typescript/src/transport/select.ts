/** Which way a client's calls go. */

import { fetchPost } from "./fetch-post.js";
import { nodePost } from "./node-post.js";
import type { Config } from "../api/options.js";
import type { RPC } from "./rpc.js";
import { httpRPC, connectRPC } from "./rpc.js";
import { unaryCaller } from "./http.js";

/** The calls, and what ends the connections that were made for them. */
export interface SelectedTransport {
  readonly rpc: RPC;
  readonly close: () => void;
}

/** By the transport or the fetch that was given; otherwise by what the platform does best. */
export function selectTransport({ transport, fetch, url, apiKey }: Config): SelectedTransport {
  // Of what is not ours the connections are not ours either.
  const close = (): void => undefined;
  if (transport !== undefined) return { rpc: connectRPC(transport, apiKey), close };
  const pool = (fetch === undefined ? nodePost() : undefined) ?? fetchPost(fetch ?? globalThis.fetch);
  return { rpc: httpRPC(unaryCaller(url, pool), apiKey), close: pool.close };
}
