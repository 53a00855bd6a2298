/**
 * Hides a client's disconnect from the handler and its framework, so that they finish the response and it can be stored
 * for the client's retry.
 */

import type { OutgoingMessage, ServerResponse } from "node:http";
import type { Socket } from "node:net";

/** Passes every read of a property through `view`. Writes work as before. */
export function shadow<T extends object, K extends keyof T>(target: T, name: K, view: (actual: T[K]) => T[K]): void {
  const original = Object.create(Reflect.getPrototypeOf(target)) as T; // cast: only `name` is used
  const own = Object.getOwnPropertyDescriptor(target, name);
  if (own !== undefined) Object.defineProperty(original, name, own);
  let holder: object | null = original;
  while (holder !== null && !Object.hasOwn(holder, name)) holder = Reflect.getPrototypeOf(holder);
  const receiver = "get" in (Object.getOwnPropertyDescriptor(holder ?? {}, name) ?? {}) ? target : original;
  Object.defineProperty(target, name, {
    configurable: true,
    get: () => view(Reflect.get(original, name, receiver)),
    set: (value) => { Reflect.set(original, name, value, receiver); },
  });
}

/** Makes the response and the framework's request objects look connected until the returned function is called. */
export function hideDisconnect(response: ServerResponse, requests: readonly object[]): () => void {
  let hidden = true;
  const flag = (actual: boolean): boolean => actual && !hidden;
  const socket = (actual?: Socket | null): Socket | null =>
    (hidden && actual?.destroyed !== undefined && !actual.writable ? asOpen(actual) : actual ?? null);
  shadow(response, "destroyed", flag);
  shadow(response, "closed", flag);
  shadow(response.req, "aborted", flag);
  if (response.req.httpVersionMajor < 2) {
    shadow(response, "socket", socket);
    // Fastify checks its own request's socket before it sends an empty response.
    for (const request of requests) if (request !== response.req) shadow<{ socket?: Socket | null }, "socket">(request, "socket", socket);
  } else {
    // Fastify drops a streamed body if the HTTP/2 stream is closed. Node itself does not read this property.
    shadow(response as { stream?: { readonly closed: boolean } }, "stream", (actual) =>
      (hidden && actual?.closed === true ? asOpen(actual) : actual));
  }
  deferOnFinished(response);
  return () => { hidden = false; };
}

function asOpen<T extends object>(socket: T): T {
  // Node writes to a socket that looks open, and a write to the closed one would fail.
  const open = new Map<PropertyKey, unknown>([["writable", true], ["destroyed", false], ["closed", false], ["write", () => false]]);
  return new Proxy(socket, {
    get: (_, name): unknown => {
      const value: unknown = open.has(name) ? open.get(name) : Reflect.get(socket, name);
      return typeof value === "function" ? value.bind(socket) : value;
    },
  });
}

/**
 * Express's `res.sendFile` stops when the on-finished package sees the socket close. That package does not watch the
 * socket if the response already has a listener queue, `__onFinished`. This function installs such a queue, and runs it
 * on the response's own "finish" or "close" event, which the middleware delays after a disconnect. Returns the queue.
 */
export function deferOnFinished(response: OutgoingMessage): readonly unknown[] {
  const queue: ((error: null, response: OutgoingMessage) => void)[] = [];
  const finish = (): void => {
    Reflect.set(response, "__onFinished", null);
    for (const listener of queue.splice(0)) listener(null, response);
  };
  Reflect.set(response, "__onFinished", { queue });
  response.once("finish", finish).once("close", finish);
  return queue;
}
