/** Looks up a JSON pointer in an untrusted body. */

/** FAULT means that the body is invalid or ambiguous JSON. */
export type LookupResult =
  | { readonly found: "VALUE"; readonly text: string; readonly value: unknown }
  | { readonly found: "NOTHING" }
  | { readonly found: "FAULT"; readonly fault: string };

/** Parses a JSON pointer (RFC 6901) into member names, or returns an error message. */
export function parsePointer(pointer: string): readonly string[] | string {
  const quoted = JSON.stringify(pointer);
  if (!pointer.startsWith("/")) return `JSON pointer ${quoted} must start with a slash`;
  if (/~(?![01])/.test(pointer)) return `JSON pointer ${quoted}: ~ must be followed by 0 or 1`;
  return pointer.slice(1).split("/").map((name) => name.replaceAll("~1", "/").replaceAll("~0", "~"));
}

/**
 * Finds the value at `path`. Names must match exactly. A duplicate member on the path is an error, because parsers
 * disagree on which value applies. The result's `text` preserves a number that `value` may have rounded.
 */
export function lookUp(body: Uint8Array, path: readonly string[]): LookupResult {
  let text: string;
  try {
    text = new TextDecoder("utf-8", { fatal: true }).decode(body); // drops a byte order mark
    JSON.parse(text); // validates the text, so the scanner below need not
  } catch {
    return { found: "FAULT", fault: "the body is not valid JSON" };
  }
  for (const name of path) {
    const inside = member(text.trim(), name);
    if (typeof inside !== "string") return inside;
    text = inside;
  }
  const value: unknown = JSON.parse(text);
  return { found: "VALUE", text: text.trim(), value };
}

/** Returns the JSON text of an object's member or an array's element. */
function member(text: string, name: string): string | LookupResult {
  let value: string | undefined;
  for (const [memberName, json] of members(text)) {
    if (memberName !== name) continue;
    if (value !== undefined) return { found: "FAULT", fault: `duplicate JSON member: ${JSON.stringify(name)}` };
    value = json;
  }
  return value ?? { found: "NOTHING" };
}

/** Lists the members of an object or array as they were written. `text` must be valid, trimmed JSON. */
export function* members(text: string): Generator<[name: string, json: string]> {
  const list = text.startsWith("[");
  if (!list && !text.startsWith("{")) return;
  for (let at = 1, i = 0; ; i++) {
    at = afterSpace(text, at);
    if (at >= text.length - 1) return;
    let memberName = String(i);
    if (!list) {
      const end = afterValue(text, at);
      memberName = String(JSON.parse(text.slice(at, end)));
      at = afterSpace(text, afterSpace(text, end) + 1); // skips the colon
    }
    const end = afterValue(text, at);
    yield [memberName, text.slice(at, end)];
    at = afterSpace(text, end) + 1; // skips the comma or closing bracket
  }
}

function afterSpace(text: string, at: number): number {
  while (" \t\r\n".includes(text[at] ?? "x")) at++;
  return at;
}

/** Returns the position after the value that starts at `at`. `text` must be valid JSON. */
function afterValue(text: string, at: number): number {
  let depth = 0;
  do {
    const c = text[at] ?? "";
    if (c === '"') at = afterString(text, at);
    else if ("{[}],: \t\r\n".includes(c)) at++;
    else while (/[^\s,\]}]/.test(text[at] ?? " ")) at++;
    if (c === "{" || c === "[") depth++;
    if (c === "}" || c === "]") depth--;
  } while (depth > 0);
  return at;
}

function afterString(text: string, at: number): number {
  for (at++; text[at] !== '"'; at++) {
    if (text[at] === "\\") at++;
  }
  return at + 1;
}
