function meta(name: string): string {
  return document.querySelector(`meta[name="${name}"]`)?.getAttribute("content") ?? "";
}

/** The path that the console is below, with a slash at its end: the server knows it. */
export const basePath: string = meta("warifu-base").startsWith("/") ? meta("warifu-base") : "/";

/** Where the API is: beside the console. */
export const apiUrl: string = window.location.origin + basePath.replace(/\/(console\/)?$/, "");

/** What styles that are made while the page runs must carry. */
export const nonce: string = meta("csp-nonce");

/** Whether people may sign on with a provider, and not only with keys. */
export const ssoEnabled: boolean = meta("warifu-sign-on") === "true";
