function meta(name: string): string {
  return document.querySelector(`meta[name="${name}"]`)?.getAttribute("content") ?? "";
}

/** The console's URL path, with a trailing slash. The server fills in the meta tags of index.html. */
export const basePath = meta("warifu-base").startsWith("/") ? meta("warifu-base") : "/";

/** The base URL of the public API, which is the console's URL without "/console/". */
export const apiUrl = window.location.origin + basePath.replace(/\/(console\/)?$/, "");

/** The content security policy's nonce for style elements created at runtime. */
export const nonce = meta("csp-nonce");

export const ssoEnabled = meta("warifu-sign-on") === "true";
