/** Sends requests with fetch. The runtime owns the connections. */

import { type Pool, BodyBuffer } from "./http.js";

/**
 * How long to bypass the pool after a timeout: one default lease. A dead connection that outlasts this costs one more
 * try.
 */
const bypassMs = 30_000;

interface DenoClient {
  close(): void;
}

/**
 * Standard fetch cannot close connections, so `retire` uses what each runtime adds. Deno gets a new pool, and Bun
 * bypasses its pool for a while. Node closes idle connections after 4 s by itself.
 */
export function fetchPost(fetch: typeof globalThis.fetch): Pool {
  // Only Deno declares this global.
  const { Deno } = globalThis as { Deno?: { createHttpClient?: (options: object) => DenoClient } };
  let client: DenoClient | undefined;
  let bypassUntilMs = 0;
  const close = (): void => {
    client?.close(); // requests in flight continue
    client = undefined;
  };
  return {
    post: async (url, headers, body, signal) => {
      const pool = client === undefined ? performance.now() < bypassUntilMs && { keepalive: false } : { client };
      const response = await fetch(url, { method: "POST", headers, body, redirect: "manual", signal, ...pool });
      return { status: response.status, type: response.headers.get("content-type"), body: await bodyOf(response) };
    },
    retire: () => {
      bypassUntilMs = performance.now() + bypassMs;
      close();
      // An application's fetch may have its own client, with TLS settings.
      if (fetch === globalThis.fetch) client = Deno?.createHttpClient?.({});
    },
    close,
  };
}

async function bodyOf(response: Response): Promise<Uint8Array | undefined> {
  // Some fetch polyfills have no body stream.
  const reader = (response.body as Response["body"] | undefined)?.getReader();
  if (reader === undefined) return new Uint8Array(await response.arrayBuffer());
  const parts = new BodyBuffer();
  for (let next = await reader.read(); !next.done; next = await reader.read()) {
    if (parts.add(next.value)) continue;
    reader.cancel().catch(() => undefined); // the rest of the body is not needed
    return undefined;
  }
  return parts.joined();
}
