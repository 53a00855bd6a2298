import { type Session } from "../api/session";
import { basePath } from "./server-config";
import { stringifySearch } from "./query-string";

/** The tenants that a session can switch between, sorted. */
export function tenantsOf(session: Session): readonly string[] {
  const names = [session.keyTenant ?? session.tenant, ...(session.memberships ?? []).map((m) => m.tenant)];
  return [...new Set(names)].filter((name) => name !== "").sort();
}

/** The tenant to add to a URL that names none, or "" if the session's URLs need none. */
export function defaultTenant(session: Session): string {
  if (session.person === "" || session.platform) return "";
  return session.tenant === "" ? (tenantsOf(session)[0] ?? "") : session.tenant;
}

/**
 * Narrows a session to the tenant in a tab's URL, or returns null if the person has no access to it. A platform admin
 * uses a group binding only on request, with `as=member`.
 */
export function activeSession(session: Session, search: Readonly<Record<string, string | undefined>>): Session | null {
  if (session.person === "" || (session.platform && search["as"] !== "member")) return session;
  const membership = session.memberships?.find((m) => m.tenant === search["tenant"]);
  if (membership === undefined) return !session.platform && search["tenant"] === session.tenant ? session : null;
  return { ...session, ...membership, keyId: "", keyTenant: session.tenant, platform: false, consumerPrefix: "", member: true };
}

/** The URL of a page in a tenant. Load it as a new document, so that no cached data or open dialog changes tenants. */
export function tenantUrl(tenant: string, page = "", as = ""): string {
  return basePath + page + stringifySearch({ tenant, as });
}

/** The current page relative to the console's path, without its query. */
export function currentPage(): string {
  return window.location.pathname.slice(basePath.length);
}
