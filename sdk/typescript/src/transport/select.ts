/** Which way a client's calls go. */

import { fetchPost } from "./fetch-post.js";
import { nodePost } from "./node-post.js";
import type { Config } from "../api/options.js";
import type { RPC } from "./rpc.js";
import { rpcOf, rpcOver } from "./rpc.js";
import { exchangeOf } from "./http.js";

/** The calls, and what ends the connections that were made for them. */
export interface Way {
  readonly rpc: RPC;
  readonly hangUp: () => void;
}

/** By the transport or the fetch that was given; otherwise by what the platform does best. */
export function wayOf({ transport, fetch, url, apiKey }: Config): Way {
  // Of what is not ours the connections are not ours either.
  const hangUp = (): void => undefined;
  if (transport !== undefined) return { rpc: rpcOver(transport, apiKey), hangUp };
  const pool = (fetch === undefined ? nodePost() : undefined) ?? fetchPost(fetch ?? globalThis.fetch);
  return { rpc: rpcOf(exchangeOf(url, pool), apiKey), hangUp: pool.close };
}
