/**
 * Opens WebSockets with the `ws` package, of which Bun has its own version. On Node and Deno, a standard WebSocket
 * keeps the process alive until the server agrees to close it.
 */

import type { Agent } from "node:http";
import type { WebSocket } from "ws";
import { serverRuntime } from "../runtime/node-builtins.js";
import { onWorkerd } from "../runtime/workerd.js";
import { responseBytesMax } from "./http.js";
import { subprotocol } from "./stream-offer.js";

const normalClosure = 1000;

export interface Socket {
  /** Returns false if the socket is closing, so that nothing was sent. */
  send(message: Uint8Array<ArrayBuffer>): boolean;
  /** Sets whether the socket keeps the process alive, except on Bun. It starts with false. */
  setRef(ref: boolean): void;
  /** Does not wait for the server, which may be frozen. */
  close(): void;
}

export interface SocketListener {
  onMessage(message: Uint8Array): void;
  /** May be called more than once. */
  onClose(cause: unknown): void;
}

interface DenoGlobals {
  readonly Deno?: { readonly permissions: { querySync(permission: object): { readonly state: string } } };
}

export type OpenSocket = (url: string, listener: SocketListener) => Socket;

/** Browsers send an Origin header, and workerd ties a socket to one request. */
export function socketLoader(agent: Agent | undefined): (() => Promise<OpenSocket>) | undefined {
  return serverRuntime() === undefined || onWorkerd ? undefined : () => loadSockets(agent);
}

/** The specifier is not a literal, because `ws` breaks bundles for other platforms, and bundlers can break its native modules. */
async function loadSockets(agent: Agent | undefined, specifier = "ws"): Promise<OpenSocket> {
  // `ws` reads this variable. Deno could prompt for the permission, which would block the whole process.
  const variable = "WS_NO_BUFFER_UTIL";
  const { Deno } = globalThis as DenoGlobals; // only Deno declares this global
  if (Deno && Deno.permissions.querySync({ name: "env", variable }).state !== "granted") {
    throw new Error(`needs --allow-env=${variable}`);
  }
  // A computed specifier has no type.
  const library = (await import(/* webpackIgnore: true */ /* @vite-ignore */ specifier)) as { default: typeof WebSocket };
  return (url, listener) => {
    let connection: { ref(): unknown; unref(): unknown } | undefined;
    const socket = new library.default(url, subprotocol, {
      agent,
      perMessageDeflate: false,
      maxPayload: 2 * responseBytesMax, // a pair has two responses
      finishRequest: (request) => request.on("socket", (opened) => (connection = opened.unref())).end(),
    });
    socket.on("message", (data) => listener.onMessage(data as Uint8Array)); // the default `binaryType` gives a Buffer
    socket.on("error", (error) => listener.onClose(error));
    socket.on("close", (code) => listener.onClose(new Error(`the WebSocket closed with status ${code}`)));
    return {
      send: (message) => {
        if (socket.readyState !== socket.OPEN) return false;
        socket.send(message);
        return true;
      },
      setRef: (ref) => {
        if (ref) connection?.ref();
        else connection?.unref();
      },
      close: () => {
        socket.close(normalClosure);
        socket.terminate();
      },
    };
  };
}
