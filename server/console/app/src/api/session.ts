import { base } from "../app/base";

export type Scope = "claim" | "read" | "resolve" | "admin:tenant" | "admin:platform";

/** Who has signed in, as the server says. */
export interface Session {
  readonly keyId: string;
  /** Who signed on with a provider, by the rights of that key; "": whoever has the key. */
  readonly person: string;
  readonly tenant: string;
  readonly platform: boolean;
  readonly scopes: readonly string[];
  readonly consumerPrefix: string;
  readonly role: string;
  readonly expiresAt: string;
  readonly idleSeconds: number;
  readonly version: string;
}

/** Whether a key may do it. The server is who refuses; the page hides what it would. */
export function can(session: Session, scope: Scope): boolean {
  return session.scopes.includes(scope);
}

/** The server said no, and this is what it said. */
class SignInError extends Error {
  override readonly name = "SignInError";
}

async function message(reply: Response): Promise<string> {
  try {
    const body: unknown = await reply.json();
    if (typeof body === "object" && body !== null && "message" in body && typeof body.message === "string") return body.message;
  } catch {
    // What stands before the server has answered with a page of its own.
  }
  return `the server responded with status ${reply.status}`;
}

function isSession(x: unknown): x is Session {
  return typeof x === "object" && x !== null && "keyId" in x && "scopes" in x && Array.isArray(x.scopes);
}

async function read(reply: Response): Promise<Session> {
  const body: unknown = await reply.json();
  if (!isSession(body)) throw new SignInError("the response did not come from a Warifu server");
  return body;
}

/** The session that the cookie stands for; null where there is none. */
export async function current(): Promise<Session | null> {
  const reply = await fetch(`${base}session`, { credentials: "same-origin" });
  if (reply.status === 401) return null;
  if (!reply.ok) throw new SignInError(await message(reply));
  return read(reply);
}

export async function signIn(key: string): Promise<Session> {
  const reply = await fetch(`${base}session`, {
    method: "POST",
    credentials: "same-origin",
    headers: { "Content-Type": "application/json" },
    body: JSON.stringify({ key: key.trim() }),
  });
  if (!reply.ok) throw new SignInError(await message(reply));
  return read(reply);
}

export async function signOut(): Promise<void> {
  const reply = await fetch(`${base}session`, { method: "DELETE", credentials: "same-origin" });
  if (!reply.ok) throw new SignInError(await message(reply));
}
