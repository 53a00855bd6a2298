/** Helpers for patching the methods of Node's ServerResponse and parsing their overloaded arguments. */

import type { EventEmitter } from "node:events";
import type { OutgoingHttpHeader, OutgoingHttpHeaders, ServerResponse } from "node:http";

export type Callback = (error?: Error | null) => void;

/** A response's methods before this middleware patches them, including any patches of outer middleware. */
export interface Methods {
  readonly write: Method<boolean>;
  readonly end: Method<ServerResponse>;
  readonly writeHead: Method<ServerResponse>;
  readonly flushHeaders: Method<unknown>;
  readonly addTrailers: Method<unknown>;
  readonly destroy: Method<ServerResponse>;
  readonly on: Method<EventEmitter>;
  readonly emit: Method<boolean>;
}

type Method<T> = (...args: readonly unknown[]) => T;

export function methodsOf(response: ServerResponse): Methods {
  const method = (name: string): Method<unknown> => {
    const f: unknown = Reflect.get(response, name);
    if (typeof f !== "function") throw new TypeError(`response has no ${name} method`);
    return (...args) => Reflect.apply(f, response, args) as unknown; // narrows `any`
  };
  return {
    // The casts give the return types that Node documents.
    write: method("write") as Method<boolean>,
    end: method("end") as Method<ServerResponse>, // cast: as above
    writeHead: method("writeHead") as Method<ServerResponse>,
    flushHeaders: method("flushHeaders"),
    addTrailers: method("addTrailers"),
    destroy: method("destroy") as Method<ServerResponse>, // cast: as above
    on: method("on") as Method<EventEmitter>, // cast: as above
    emit: method("emit") as Method<boolean>,
  };
}

/** Iterates over the headers argument of `writeHead`, which is an object or an array. */
export function* headerPairs(headers: unknown): Generator<readonly [string, OutgoingHttpHeader]> {
  if (headers === undefined || headers === null) return;
  if (!Array.isArray(headers)) {
    const record = headers as OutgoingHttpHeaders; // cast: this is writeHead's other form
    for (const [name, value] of Object.entries(record)) if (value !== undefined) yield [name, value];
    return;
  }
  const flat: readonly unknown[] = headers.flat(1);
  const lines = new Map<string, string[]>();
  for (let i = 0; i + 1 < flat.length; i += 2) {
    const name = String(flat[i]);
    lines.set(name, [...(lines.get(name) ?? []), String(flat[i + 1])]);
  }
  for (const [name, values] of lines) yield [name, values.length === 1 ? (values[0] ?? "") : values];
}

export function callbackIn(rest: readonly unknown[]): Callback | undefined {
  const done = rest.find((arg) => typeof arg === "function");
  return done === undefined ? undefined : (done as Callback); // the only function argument is the callback
}

export function encodingIn(rest: readonly unknown[]): BufferEncoding | undefined {
  const [encoding] = rest;
  return typeof encoding === "string" && Buffer.isEncoding(encoding) ? encoding : undefined;
}

export function deferCallback(done: Callback | undefined, error?: Error): true {
  if (done !== undefined) queueMicrotask(() => { done(error); });
  return true;
}
