/**
 * Parses a query string, keeping every value as a string. The router's default parser reads values as JSON, which would
 * corrupt event IDs such as 007, 1e3 or true.
 */
export function parseSearch(search: string): Record<string, string> {
  return Object.fromEntries(new URLSearchParams(search));
}

export function stringifySearch(search: Readonly<Record<string, unknown>>): string {
  const params = new URLSearchParams();
  for (const [name, value] of Object.entries(search)) {
    if (typeof value === "string" && value !== "") params.set(name, value);
    if (typeof value === "number" || typeof value === "boolean") params.set(name, String(value));
  }
  const text = params.toString();
  return text === "" ? "" : `?${text}`;
}
