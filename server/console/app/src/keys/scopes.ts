/** The API key scopes, from least to most privileged. */
export const scopes: readonly { readonly scope: string; readonly description: string; readonly platform: boolean }[] = [
  { scope: "claim", description: "claim, complete, extend, release", platform: false },
  { scope: "read", description: "look up and list claims, with their results", platform: false },
  { scope: "resolve", description: "resolve in-doubt claims, forget claims", platform: false },
  { scope: "admin:tenant", description: "consumers, keys, usage and the audit log", platform: false },
  { scope: "admin:platform", description: "all tenants", platform: true },
];
