import { Code, ConnectError, type Interceptor, type Transport } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-web";
import { basePath } from "../app/base";

// For so long after the last touch somebody is taken to be there, in milliseconds.
const activeWindowMs = 60_000;

/** Notes when the page was touched last. Refreshing by itself keeps no session alive. */
function trackUserActivity(): () => boolean {
  let lastInputAt = Date.now();
  for (const kind of ["pointerdown", "pointermove", "keydown", "wheel", "touchstart"]) {
    window.addEventListener(kind, () => (lastInputAt = Date.now()), { passive: true, capture: true });
  }
  return () => Date.now() - lastInputAt < activeWindowMs;
}

const isUserActive = trackUserActivity();

/** Calls go out with the session's cookie; whoever finds that it is over, says so. */
export function consoleTransport(onUnauthenticated: () => void): Transport {
  const sessionInterceptor: Interceptor = (next) => async (request) => {
    if (isUserActive()) request.header.set("Warifu-There", "1");
    try {
      return await next(request);
    } catch (err) {
      if (ConnectError.from(err).code === Code.Unauthenticated) onUnauthenticated();
      throw err;
    }
  };
  return createConnectTransport({
    baseUrl: `${window.location.origin}${basePath}api`,
    useHttpGet: false,
    interceptors: [sessionInterceptor],
    defaultTimeoutMs: 30_000,
    fetch: (input, init) => fetch(input, { ...init, credentials: "same-origin" }),
  });
}
