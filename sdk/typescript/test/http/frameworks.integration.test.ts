/** Tests handlers that respond by throwing, in a production build of SvelteKit and with other frameworks' routers. */

import { execFile } from "node:child_process";
import { join } from "node:path";
import { promisify } from "node:util";
import { Hono } from "hono";
import { HTTPException } from "hono/http-exception";
import { beforeAll, describe, expect, it, onTestFinished, vi } from "vitest";
import { idempotent } from "../../src/fetch.js";
import { idempotent as honoIdempotent } from "../../src/hono.js";
import { createMemoryServer } from "../../src/testing.js";
import { installFixture } from "../install.js";
import { soak } from "../soak.js";
import { middlewareOptions } from "./apps.js";

type Handler = (request: Request) => Promise<Response>;
interface Framework {
  readonly values: Readonly<Record<string, () => unknown>>;
  readonly serve: (handler: Handler, request: Request) => Response | Promise<Response>;
}
let apps: Record<"error" | "redirect", (status: number, value: unknown) => never> & { frameworks: Record<string, Framework> };
let folder: string;
/** Only `make soak` installs Vite and builds the SvelteKit app. */
const withApp = soak(0, 1) === 1;

beforeAll(async () => {
  const fixture = await installFixture("test/http/frameworks", withApp ? "--include=dev" : "--omit=dev");
  folder = fixture.folder;
  apps = (await import(join(folder, "apps.js"))) as typeof apps;
  return fixture.remove;
});

/** A redirect to /login releases its key, as a 403 does, so that a retry runs the handler again. Other responses replay. */
function setup() {
  const backend = createMemoryServer().client();
  onTestFinished(() => backend.close());
  const settings = { backend, retryRedirects: ["/login"] };
  return {
    settings, effect: vi.fn(), idempotent: (handler: Handler) => idempotent(middlewareOptions<Request>(settings), handler),
  };
}

function post(path = "/pay", headers = {}, form = "a=1"): Request {
  const all = { "Idempotency-Key": "k1", Origin: "http://shop.test", Accept: "application/json", ...headers };
  return new Request(`http://shop.test${path}`, { method: "POST", headers: all, body: new URLSearchParams(form) });
}

async function content(pending: Response | Promise<Response>) {
  const response = await pending;
  const [text, { status, headers }] = [await response.text(), response];
  const body: unknown = headers.get("content-type")?.includes("json") === true ? JSON.parse(text) : text;
  return { status, body, location: headers.get("location"), order: headers.get("x-order"), internal: headers.has("idempotent-redirect") };
}

// Columns: SvelteKit's function, its two arguments, the expected response, and the handler runs for two requests.
it.each([
  ["redirect", 303, "/orders/7", { location: "/orders/7" }, 1],
  ["redirect", 303, "/login", { location: "/login" }, 2],
  ["error", 402, { message: "declined", code: 7 }, { body: { message: "declined", code: 7 } }, 1],
] as const)("SvelteKit's %s(%i, %j) is the response", async (name, status, value, want, runs) => {
  const handler = vi.fn(() => apps[name](status, value));
  const wrapped = setup().idempotent(handler);
  for (let i = 0; i < 2; i++) expect(await content(wrapped(post()))).toMatchObject({ status, ...want });
  expect(handler).toHaveBeenCalledTimes(runs);
});

describe.runIf(withApp)("a SvelteKit app (make soak)", () => {
  let kit: { svelteKit(request: Request, platform: object): Promise<Response> };
  beforeAll(async () => {
    const env = { ...process.env, NODE_ENV: "production" };
    await promisify(execFile)(join(folder, "node_modules/.bin/vite"), ["build"], { cwd: folder, env });
    kit = (await import(join(folder, "sveltekit.js"))) as typeof kit;
  });

  // Columns: the action, its status, and the handler runs for two requests.
  it.each([["paid", 303, 1], ["declined", 402, 1], ["forbidden", 403, 2], ["login", 303, 2]])(
    "the endpoint %s responds as it does without the wrapper",
    async (action, status, runs) => {
      const bare = await content(kit.svelteKit(post(`/bare/${action}`), setup()));
      expect(bare.status).toBe(status);
      const platform = setup();
      for (let i = 0; i < 2; i++) expect(await content(kit.svelteKit(post(`/once/${action}`), platform))).toEqual(bare);
      expect(platform.effect).toHaveBeenCalledTimes(runs);
    },
  );

  it.each([["paid", 303], ["declined", 402]])("the form action %s runs once behind the handle hook", async (action, status) => {
    const platform = setup();
    const send = () => content(kit.svelteKit(post("/form", { Accept: "text/html" }, `action=${action}`), platform));
    const first = await send();
    expect(first.status).toBe(status);
    expect(await send()).toEqual(first);
    expect(platform.effect).toHaveBeenCalledOnce();
  });
});

const hono: Framework = {
  values: {
    message: () => new HTTPException(402, { message: "declined" }),
    response: () => new HTTPException(410, { res: Response.json({ code: 7 }) }),
  },
  serve: (handler, request) => new Hono().post("*", (c) => handler(c.req.raw)).fetch(request),
};

// Columns: the framework, the name of a value that it turns into a response, its status, and the handler runs for two requests.
describe.each([
  ["React Router", "redirect", 303, 1],
  ["React Router", "response", 410, 1],
  ["React Router", "data", 402, 1],
  ["TanStack", "href", 303, 1],
  ["TanStack", "to", 307, 1],
  ["TanStack", "login", 307, 2],
  ["h3", "error", 402, 1],
  ["Hono", "message", 402, 1],
  ["Hono", "response", 410, 1],
])("%s: %s", (name, value, status, runs) => {
  it.each(["thrown", "returned"])("when %s, responds as it does when thrown without the wrapper", async (how) => {
    const { values, serve } = apps.frameworks[name] ?? hono;
    const thrower = (): Promise<never> => Promise.resolve().then(() => { throw values[value]!(); });
    const bare = await content(serve(thrower, post()));
    expect(bare.status).toBe(status);
    const handler = vi.fn(how === "thrown" ? thrower : () => Promise.resolve(values[value]!() as Response));
    const wrapped = setup().idempotent(handler);
    for (let i = 0; i < 2; i++) expect(await content(serve(wrapped, post()))).toEqual(bare);
    expect(handler).toHaveBeenCalledTimes(runs);
  });
});

it("TanStack's notFound() is a stored 404", async () => {
  const handler = vi.fn(() => { throw apps.frameworks["TanStack"]!.values["notFound"]!(); });
  const wrapped = setup().idempotent(handler);
  for (let i = 0; i < 2; i++) expect((await wrapped(post())).status).toBe(404);
  expect(handler).toHaveBeenCalledOnce();
});

it("the Hono middleware stores an HTTPException", async () => {
  const handler = vi.fn(() => { throw hono.values["message"]!(); });
  const app = new Hono().use(honoIdempotent(middlewareOptions(setup().settings))).post("*", handler);
  for (let i = 0; i < 2; i++) expect(await content(app.fetch(post()))).toMatchObject({ status: 402, body: "declined" });
  expect(handler).toHaveBeenCalledOnce();
});

it.each<unknown>([
  { status: 404, body: "from another service" },
  { status: 302, location: "/elsewhere" },
  Object.assign(new Error("from another service"), { name: "HTTPError", status: 404 }),
  new (class ApiFailure { status = 404; body = "from another service"; })(),
  Object.assign(Object.create(null) as object, { status: 404, body: "from another service" }),
  null,
])("a failure that only resembles a response has an unknown outcome: %j", async (failure) => {
  const wrapped = setup().idempotent(() => { throw failure; });
  await expect(wrapped(post())).rejects.toBe(failure);
  // The key stays claimed, because the handler may have had its effect.
  expect((await wrapped(post())).status).toBe(409);
});
