import { basePath } from "../app/server-config";
import { confirmSignOnIfAsked } from "./sign-on";

export type Scope = "claim" | "read" | "resolve" | "admin:tenant" | "admin:platform";

/** A tenant that a person's groups are bound to. */
export interface Membership {
  readonly tenant: string;
  readonly scopes: readonly string[];
  readonly role: string;
}

/** The signed-in user, as returned by the session endpoint or narrowed to one tenant by activeSession. */
export interface Session {
  /** Empty if the permissions come from group bindings. */
  readonly keyId: string;
  /** The single sign-on user. Empty after a sign-in with an API key. */
  readonly person: string;
  /** A readable name, if `person` is the provider's opaque subject. */
  readonly name?: string;
  readonly tenant: string;
  readonly platform: boolean;
  readonly scopes: readonly string[];
  readonly consumerPrefix: string;
  readonly role: string;
  readonly expiresAt: string;
  readonly idleSeconds: number;
  readonly version: string;
  readonly memberships?: readonly Membership[];
  /** Set if the session was narrowed to a membership. keyTenant then keeps the tenant of its API key, or "". */
  readonly member?: true;
  readonly keyTenant?: string;
}

/** Use this only to hide controls. The server enforces the permissions. */
export function hasScope(session: Session, scope: Scope): boolean {
  return session.scopes.includes(scope);
}

class SignInError extends Error {
  override readonly name = "SignInError";
}

async function errorMessage(response: Response): Promise<string> {
  try {
    const body: unknown = await response.json();
    if (typeof body === "object" && body !== null && "message" in body && typeof body.message === "string") return body.message;
  } catch {
    // The body is not JSON. It may be the error page of a proxy.
  }
  return `the server responded with status ${response.status}`;
}

function isSession(x: unknown): x is Session {
  return typeof x === "object" && x !== null && "keyId" in x && "scopes" in x && Array.isArray(x.scopes);
}

async function parseSession(response: Response): Promise<Session> {
  const body: unknown = await response.json();
  if (!isSession(body)) throw new SignInError("the response did not come from a Warifu server");
  return body;
}

/** Returns the session of the browser's cookie, or null if the user is not signed in. */
export async function fetchSession(): Promise<Session | null> {
  const response = await fetch(`${basePath}session`, { credentials: "same-origin" });
  if (response.status === 401) {
    confirmSignOnIfAsked(response.headers);
    return null;
  }
  if (!response.ok) throw new SignInError(await errorMessage(response));
  return parseSession(response);
}

export async function signIn(key: string): Promise<Session> {
  const response = await fetch(`${basePath}session`, {
    method: "POST",
    credentials: "same-origin",
    headers: { "Content-Type": "application/json" },
    body: JSON.stringify({ key: key.trim() }),
  });
  if (!response.ok) throw new SignInError(await errorMessage(response));
  return parseSession(response);
}

export async function signOut(): Promise<void> {
  const response = await fetch(`${basePath}session`, { method: "DELETE", credentials: "same-origin" });
  if (!response.ok) throw new SignInError(await errorMessage(response));
}
