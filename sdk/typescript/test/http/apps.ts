/** Helpers that serve apps on Node's HTTP server and send requests to them. */

import { Agent, type IncomingMessage, request as httpRequest, type RequestListener } from "node:http";
import { Readable } from "node:stream";
import express from "express";
import { vi } from "vitest";
import { idempotent } from "../../src/express.js";
import type { IdempotencyOptions } from "../../src/fetch.js";
import { MemoryBackend } from "./memory.js";
import { type Running, startHttp } from "../listen.js";

const running: Running[] = [];
const agent = new Agent({ keepAlive: false });

/** Closes what `serve` started. */
export async function closeAll(): Promise<void> {
  for (const server of running.splice(0)) await server.close();
}

/** Serves on loopback. */
export async function serve(listener: RequestListener): Promise<string> {
  const server = await startHttp(listener);
  running.push(server);
  return server.url;
}

/** Receives the middleware's warnings. */
export const warn = vi.fn();
const logger = { debug: () => undefined, warn };

/** Returns default middleware options, with overrides. */
export function middlewareOptions<R>(overrides: Partial<IdempotencyOptions<R>> = {}): IdempotencyOptions<R> {
  return { backend: new MemoryBackend(), consumer: "orders", principal: () => "acme", logger, ...overrides };
}

/** Creates an Express app whose handlers are behind the idempotency middleware. */
export function expressApp(
  overrides: Partial<IdempotencyOptions<express.Request>>,
  ...handlers: express.RequestHandler[]
): express.Express {
  return express().disable("x-powered-by").use(idempotent(middlewareOptions(overrides)), ...handlers);
}

interface Post {
  readonly body?: string | readonly string[];
  readonly headers?: Readonly<Record<string, string>>;
  readonly path?: string;
}

interface ReceivedResponse {
  readonly status: number;
  readonly text: string;
  readonly headers: Headers;
}

/** Posts a request with key "k1". */
export async function post(url: string, { body = "x", headers = {}, path = "/orders" }: Post = {}): Promise<ReceivedResponse> {
  const parts = typeof body === "string" ? undefined : Readable.toWeb(Readable.from(body.map((b) => Buffer.from(b))));
  const init = typeof body === "string" ? { body } : { body: parts as ReadableStream, duplex: "half" }; // cast: Node's stream is the web's
  const response = await fetch(url + path, { method: "POST", headers: { "Idempotency-Key": "k1", ...headers }, ...init });
  return { status: response.status, text: await response.text(), headers: response.headers };
}

/** Returns the last part of a problem document's type, such as "key-reused". */
export function problemSlug(text: string): string {
  return (JSON.parse(text) as { type: string }).type.replace(/.*#/, ""); // cast: a problem
}

/** Starts a request that the test can disconnect. */
export function startRequest(url: string): { disconnect: () => void; response: Promise<IncomingMessage> } {
  const r = httpRequest(`${url}/orders`, { method: "POST", headers: { "Idempotency-Key": "k1" }, agent });
  const response = new Promise<IncomingMessage>((resolve) => r.once("response", resolve));
  r.on("error", () => undefined);
  r.end("x");
  return { disconnect: () => { r.destroy(); }, response };
}
