/** Header lines, the same for every framework. */

/**
 * Lines by canonical name ("Content-Type"). The characters of a line stand for its bytes
 * (ISO 8859-1), as in Node and in fetch.
 */
export type HeaderLines = Map<string, readonly string[]>;

const token = /^[!#$%&'*+\-.^_`|~0-9A-Za-z]+$/;

/** The text may be a header's name, or a method. */
export function isToken(text: string): boolean {
  return token.test(text);
}

/** A name as the stored form has it. One that is no name stays what it is. */
export function canonicalName(name: string): string {
  if (!isToken(name)) return name;
  return name.toLowerCase().replace(/(^|-)[a-z]/g, (start) => start.toUpperCase());
}

/** Sets one line. */
export function set(lines: HeaderLines, name: string, line: string): void {
  lines.set(name, [line]);
}

/** The lines, as one. */
export function joined(lines: HeaderLines, name: string): string {
  return (lines.get(name) ?? []).join(", ");
}

/** The names in a list such as that of Connection. */
export function headerNamesIn(list: string): string[] {
  return list.split(",").map((name) => canonicalName(name.trim()));
}

/** What is in `now` and was not so before: others' headers are made anew for every response. */
export function changedHeaders(before: HeaderLines, now: HeaderLines): HeaderLines {
  const result: HeaderLines = new Map();
  for (const [name, values] of now) {
    const was = before.get(name);
    if (was?.length !== values.length || was.some((line, i) => line !== values[i])) result.set(name, values);
  }
  return result;
}

/** Lets scripts of other origins read headers, beside those it is set for. */
export function exposeHeaders(lines: HeaderLines, names: readonly string[]): void {
  const header = "Access-Control-Expose-Headers";
  const have = joined(lines, header);
  const known = new Set(have.toLowerCase().split(",").map((name) => name.trim()));
  const all = [have, ...names.filter((name) => !known.has(name.toLowerCase()))];
  set(lines, header, all.filter((name) => name !== "").join(", "));
}

/** The headers of a fetch message. */
export function fromFetch(headers: Headers): HeaderLines {
  const lines: HeaderLines = new Map();
  for (const [name, line] of headers) lines.set(canonicalName(name), [line]);
  const cookies = headers.getSetCookie(); // the only ones that must not be joined
  if (cookies.length > 0) lines.set("Set-Cookie", cookies);
  return lines;
}

/** The reverse of `fromFetch`. */
export function toFetch(lines: HeaderLines): Headers {
  const headers = new Headers();
  for (const [name, values] of lines) {
    for (const line of values) headers.append(name, line);
  }
  return headers;
}

/** Headers as Node keeps them. */
export function fromNode(headers: Readonly<Record<string, string | number | readonly string[] | undefined>>): HeaderLines {
  const lines: HeaderLines = new Map();
  for (const [name, value] of Object.entries(headers)) {
    if (value !== undefined) lines.set(canonicalName(name), typeof value === "object" ? value : [String(value)]);
  }
  return lines;
}

/** Whether a response with this status has a body. */
export function bodyAllowed(status: number): boolean {
  return status >= 200 && status !== 204 && status !== 205 && status !== 304;
}
