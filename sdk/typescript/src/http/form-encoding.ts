/** Form encoding for stored headers. It matches Go's url.Values and preserves any bytes. */

import type { HeaderLines } from "./headers.js";

/** Encodes headers in name order. Each character represents one byte. */
export function encodeForm(lines: HeaderLines): string {
  const pairs: string[] = [];
  for (const name of [...lines.keys()].sort()) {
    for (const line of lines.get(name) ?? []) pairs.push(`${escape(name)}=${escape(line)}`);
  }
  return pairs.join("&");
}

/** The reverse of `encodeForm`. Returns undefined for malformed text. */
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

/** Percent-encodes one byte. */
export function percent(byte: string): string {
  return `%${byte.charCodeAt(0).toString(16).toUpperCase().padStart(2, "0")}`;
}
