// For each framework: what a handler can throw, and a function that serves a request with that handler.

import { BaseRootRoute, BaseRoute, isRedirect, notFound, redirect as routerRedirect, RouterCore } from "@tanstack/router-core";
import { createMemoryHistory } from "@tanstack/history";
import { H3, HTTPError } from "h3";
import { createStaticHandler, data, redirect } from "react-router";

export { error, redirect } from "@sveltejs/kit";

const root = new BaseRootRoute();
const routeTree = root.addChildren(["/orders/$id", "/login"].map((path) => new BaseRoute({ getParentRoute: () => root, path })));
const store = (value) => ({ get: () => value, set: (next) => (value = typeof next === "function" ? next(value) : next) });
const stores = () => ({ createMutableStore: store, createReadonlyStore: (get) => ({ get }), batch: (work) => work() });
const router = new RouterCore({ routeTree, history: createMemoryHistory(), isServer: true }, stores);

export const frameworks = {
  "React Router": {
    values: {
      redirect: () => redirect("/orders/7", 303),
      response: () => new Response("gone", { status: 410 }),
      data: () => data({ code: 7 }, { status: 402, headers: { "X-Order": "7" } }),
    },
    serve: (handler, request) =>
      createStaticHandler([{ path: "*", action: (args) => handler(args.request) }]).queryRoute(request).catch((thrown) => thrown),
  },
  TanStack: {
    values: {
      href: () => routerRedirect({ href: "https://pay.test/7", statusCode: 303 }),
      to: () => routerRedirect({ to: "/orders/$id", params: { id: "é7" }, search: { paid: true }, hash: "top" }),
      login: () => routerRedirect({ to: "/login" }),
      notFound,
    },
    // TanStack Start lets the router resolve the redirect of a server route.
    serve: async (handler, request) => {
      const response = await handler(request).catch((thrown) => thrown);
      return isRedirect(response) ? router.resolveRedirect(response) : response;
    },
  },
  h3: {
    values: { error: () => new HTTPError({ status: 402, message: "declined", data: { code: 7 }, headers: { "X-Order": "7" } }) },
    serve: (handler, request) => new H3().post("/**", (event) => handler(event.req)).fetch(request),
  },
};
