/** Copies a fetch request with a new body and signal, and keeps what frameworks have added to it. */
export function copyRequest<R extends Request>(request: R, init: RequestInit): R {
  const copy = nativeCopy(request, init);
  // The copy's own signal only follows the lease's, and would not read the clock.
  if (init.signal) Object.defineProperty(copy, "signal", { configurable: true, value: init.signal });
  const forward = (name: string): void => {
    Object.defineProperty(copy, name, {
      configurable: true,
      get: (): unknown => Reflect.get(request, name),
      set: (value: unknown) => Reflect.set(request, name, value),
    });
  };
  // Examples are `nextUrl` and `cookies` of NextRequest, and the session that an authentication wrapper attaches.
  for (let from: object | null = request; from !== null && from !== Request.prototype; from = Reflect.getPrototypeOf(from)) {
    Object.getOwnPropertyNames(from).filter((name) => !(name in copy)).forEach(forward);
  }
  if ("nextUrl" in request) {
    // This keeps `instanceof NextRequest` true. Its constructor is no help: it takes other arguments in the edge runtime.
    forward("url");
    Reflect.setPrototypeOf(copy, Reflect.getPrototypeOf(request));
  }
  return copy as R; // the members of R are forwarded above
}

function nativeCopy(request: Request, init: RequestInit): Request {
  try {
    return new Request(request, init); // keeps a runtime's own fields, such as Cloudflare's `cf`
  } catch {
    // The native constructor rejects objects that only imitate a Request, such as those of @hono/node-server.
    return new Request(request.url, { method: request.method, headers: request.headers, signal: request.signal, ...init });
  }
}
