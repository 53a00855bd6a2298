/** Sends requests with fetch. The runtime owns the connections. */

import { type HTTPResponse, type Pool, BodyBuffer } from "./http.js";
import { offersStream } from "./stream-offer.js";

/**
 * A timeout suggests that the runtime's pooled connections are dead, so requests avoid them for this long (the length
 * of the default lease). If a dead connection is still pooled after that, one more request times out.
 */
const bypassMs = 30_000;

interface DenoClient {
  close(): void;
}

/**
 * Returns a Pool that uses fetch. Its `retire` method is called after a timeout, to stop using the current connections.
 * Standard fetch cannot close connections, so this depends on the runtime. Deno gets a new HTTP client, and Bun
 * disables keep-alive for `bypassMs`. Node closes idle connections after 4 s by itself.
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
  const send = async (url: string, init: RequestInit): Promise<HTTPResponse> => {
    const response = await fetch(url, init);
    const header = (name: string): string | null => response.headers.get(name);
    return { status: response.status, type: header("content-type"), offersStream: offersStream(header), body: await bodyOf(response) };
  };
  return {
    post: (url, headers, body, newConnection) => {
      const bypass = newConnection || performance.now() < bypassUntilMs;
      const pool = client === undefined ? bypass && { keepalive: false } : { client };
      const controller = new AbortController();
      const response = send(url, { method: "POST", headers, body, redirect: "manual", signal: controller.signal, ...pool });
      return { response, cancel: (reason) => controller.abort(reason) };
    },
    retire: () => {
      bypassUntilMs = performance.now() + bypassMs;
      close();
      // Leave a custom fetch alone: it may use its own Deno client, whose TLS settings a new client would lose.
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
