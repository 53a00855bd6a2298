import { currentPage } from "../app/active-session";
import { stringifySearch } from "../app/query-string";
import { basePath } from "../app/server-config";

const storageKey = "warifu.confirmedAt";
/** A confirmation lasts longer, so a second request within this time means that the first one failed. */
const confirmPauseMs = 300_000;

/** Starts single sign-on, which returns to the current page. */
export function signOnUrl(confirm = false): string {
  const next = currentPage() + window.location.search;
  return `${basePath}oidc/start${stringifySearch({ next, confirm: confirm ? "1" : "" })}`;
}

/**
 * Sends the tab through the sign-on provider if a response asks for it, and reports whether it did. The server asks
 * when it has no token with which to check the person's groups. After a failed attempt, the tab shows the sign-in page.
 */
export function confirmSignOnIfAsked(headers: Headers): boolean {
  if (!headers.has("Warifu-Confirm-Sign-On")) return false;
  try {
    const lastMs = Number(sessionStorage.getItem(storageKey));
    if (lastMs >= performance.timeOrigin) return true; // another request of this page has started it
    if (Date.now() - lastMs < confirmPauseMs) return false;
    sessionStorage.setItem(storageKey, String(Date.now()));
  } catch {
    return false; // without storage, a redirect could loop
  }
  window.location.assign(signOnUrl(true));
  return true;
}
