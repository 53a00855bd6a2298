/** Runs sdk/vectors/http-rules.json, which the Go middleware also passes. */

import { readFileSync } from "node:fs";
import { expect, it, vi } from "vitest";
import { cookiePrincipal, idempotent, type IdempotencyOptions, type TrailingSlash } from "../../src/fetch.js";
import { vectorsFolder } from "../vectors.js";
import { middlewareOptions } from "./apps.js";
import { MemoryBackend } from "./memory.js";

interface Case {
  readonly host?: string;
  readonly path?: string;
  readonly headers?: Record<string, string[]>;
  readonly stripe?: boolean;
  readonly scope_host?: boolean;
  readonly scope_headers?: string[];
  readonly trailing_slash?: TrailingSlash;
  readonly retry_redirects?: string[];
}

const rules = JSON.parse(readFileSync(new URL("http-rules.json", vectorsFolder), "utf8")) as {
  event_ids: (Case & { name: string; event_id: string })[];
  routes: (Case & { route: string })[];
  cookies: { cookie: string; principal: string }[];
  redirects: (Case & { status: number; location: string; released: boolean })[];
  cors: { stored: string; origin: string; kept: boolean }[];
};

function post(c: Case, backend = new MemoryBackend(), response: ResponseInit = {}): Promise<Response> {
  const change: Partial<IdempotencyOptions<Request>> = {
    backend,
    stripe: c.stripe ?? false,
    scope: { host: c.scope_host ?? false, headers: c.scope_headers ?? [] },
    trailingSlash: c.trailing_slash ?? "keep",
    retryRedirects: c.retry_redirects ?? [],
  };
  const headers = new Headers({ "Idempotency-Key": "k1" });
  for (const [name, values] of Object.entries(c.headers ?? {})) for (const value of values) headers.append(name, value);
  const request = new Request(`http://${c.host ?? "api.example"}${c.path ?? "/"}`, { method: "POST", headers });
  return idempotent(middlewareOptions(change), () => new Response(null, response))(request);
}

it.each(rules.event_ids)("event ID: $name", async (c) => {
  expect((await post(c)).headers.get("idempotency-event-id")).toBe(c.event_id);
});

it.each(rules.routes)("route of $path", async (c) => {
  const backend = new MemoryBackend();
  const claim = vi.spyOn(backend, "do");
  await post(c, backend);
  expect(claim.mock.lastCall?.[0].description?.operation).toBe(`POST ${c.route}`);
});

it.each(rules.cookies)("principal of $cookie", ({ cookie, principal }) => {
  const find = (): string => cookiePrincipal("sid")({ headers: { cookie } });
  if (principal === "") expect(find).toThrow();
  else expect(find()).toBe(principal);
});

it.each(rules.redirects)("$status to $location releases the key: $released", async (c) => {
  const backend = new MemoryBackend();
  await post(c, backend, { status: c.status, headers: { location: c.location } });
  expect([backend.records.size, backend.unknownOutcomes]).toEqual([c.released ? 0 : 1, []]);
});

it.each(rules.cors)("CORS headers for $stored are replayed to $origin: $kept", async ({ stored, origin, kept }) => {
  const backend = new MemoryBackend();
  await post({}, backend, { headers: { "Access-Control-Allow-Origin": stored, "Access-Control-Expose-Headers": "X-Order" } });
  const { headers } = await post({ headers: origin === "" ? {} : { origin: [origin] } }, backend);
  expect(headers.get("access-control-allow-origin")).toBe(kept ? stored : null);
  expect(headers.get("access-control-expose-headers")?.includes("X-Order")).toBe(kept);
});
