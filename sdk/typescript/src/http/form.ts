/** Header lines as one text, form-encoded as Go's url.Values are: any byte survives. */

import type { HeaderLines } from "./headers.js";

/** Writes lines, sorted by name. Their characters stand for bytes. */
export function encodeForm(lines: HeaderLines): string {
  const pairs: string[] = [];
  for (const name of [...lines.keys()].sort()) {
    for (const line of lines.get(name) ?? []) pairs.push(`${escape(name)}=${escape(line)}`);
  }
  return pairs.join("&");
}

/** Reads what `encodeForm` wrote; undefined when it is something else. */
export function decodeForm(text: string): HeaderLines | undefined {
  const lines: HeaderLines = new Map();
  for (const pair of text.split("&")) {
    if (pair === "") continue;
    if (pair.includes(";") || /%(?![0-9A-Fa-f]{2})/.test(pair)) return undefined;
    const [, name = "", line = ""] = /^([^=]*)=?(.*)$/s.exec(pair) ?? [];
    const key = unescape(name);
    lines.set(key, [...(lines.get(key) ?? []), unescape(line)]);
  }
  return lines;
}

function escape(text: string): string {
  return text.replace(/[^A-Za-z0-9\-_.~]/g, (c) => (c === " " ? "+" : percent(c)));
}

/** Decodes one name or value whose escapes are valid. */
export function unescape(text: string): string {
  return text.replace(/\+/g, " ").replace(/%(..)/g, (_, hex: string) => String.fromCharCode(Number.parseInt(hex, 16)));
}

/** A byte's escape. */
export function percent(byte: string): string {
  return `%${byte.charCodeAt(0).toString(16).toUpperCase().padStart(2, "0")}`;
}
