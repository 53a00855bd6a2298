import { Code, ConnectError, type Interceptor, type Transport } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-web";
import { basePath } from "../app/server-config";
import { confirmSignOnIfAsked } from "./sign-on";

// The user counts as active for this long after the last input event.
const activeWindowMs = 60_000;

function trackUserActivity(): () => boolean {
  let lastInputAt = Date.now();
  for (const kind of ["pointerdown", "pointermove", "keydown", "wheel", "touchstart"]) {
    window.addEventListener(kind, () => (lastInputAt = Date.now()), { passive: true, capture: true });
  }
  return () => Date.now() - lastInputAt < activeWindowMs;
}

const isUserActive = trackUserActivity();

interface TransportOptions {
  /** The tab's tenant, or "*" for a platform admin. */
  readonly shown: string;
  /** Uses the person's group bindings instead of the session's key. */
  readonly member: boolean;
  readonly onUnauthenticated: () => void;
  readonly onDenied: () => void;
}

/**
 * Creates the API transport, which authenticates with the session cookie. The Warifu-There header tells the server to
 * extend the session. It is set only while the user is active, so that auto-refresh does not keep an idle session
 * alive.
 *
 * Tabs share the cookie, so each call names the tenant that its tab shows, and the server refuses to act for another.
 */
export function consoleTransport({ shown, member, onUnauthenticated, onDenied }: TransportOptions): Transport {
  const sessionInterceptor: Interceptor = (next) => async (request) => {
    if (isUserActive()) request.header.set("Warifu-There", "1");
    request.header.set("Warifu-Tenant", shown);
    try {
      return await next(request);
    } catch (err) {
      const { code, metadata } = ConnectError.from(err);
      if (code === Code.Unauthenticated && !confirmSignOnIfAsked(metadata)) onUnauthenticated();
      if (code === Code.PermissionDenied) onDenied();
      throw err;
    }
  };
  return createConnectTransport({
    baseUrl: `${window.location.origin}${basePath}${member ? "member-api" : "api"}`,
    useHttpGet: false,
    interceptors: [sessionInterceptor],
    defaultTimeoutMs: 30_000,
    fetch: (input, init) => fetch(input, { ...init, credentials: "same-origin" }),
  });
}
