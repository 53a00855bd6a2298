/** Encodes the inbox table's key, digests and metadata columns exactly as the Go SDK does. */

import type { Digest, WarifuEvent } from "../api/event.js";
import { sha256Hex } from "../encoding/sha256.js";
import { utf8 } from "../encoding/text.js";

/** Returns the row's primary key in hexadecimal. Length prefixes keep ("ab", "c") apart from ("a", "bc"). */
export function keyHash(tenant: string, e: WarifuEvent): string {
  const parts = [tenant, e.consumer, e.id];
  const joined = Buffer.allocUnsafe(parts.reduce((n, part) => n + 4 + Buffer.byteLength(part), 0));
  let at = 0;
  for (const part of parts) {
    const length = joined.write(part, at + 4);
    at = joined.writeUInt32BE(length, at) + length;
  }
  return sha256Hex(joined);
}

/** Like `hex`, but fast enough for the digests and bodies of a batch. */
export function hexOf(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString("hex");
}

/** A JSON object that maps each scheme to its hex digest, so that operators can read the column. */
export function encodeDigests(digests: readonly Digest[]): string {
  return encodeMap(digests.map(({ scheme, value }) => [scheme, hexOf(value)]));
}

/** Encodes a JSON object as Go's encoding/json does: keys sorted by bytes, and HTML characters escaped. */
export function encodeMap(entries: readonly (readonly [key: string, value: string])[]): string {
  const sorted = [...entries].sort(([a], [b]) => compareBytes(utf8(a), utf8(b)));
  const json = `{${sorted.map(([key, value]) => `${JSON.stringify(key)}:${JSON.stringify(value)}`).join(",")}}`;
  return json.replace(/[<>&\u2028\u2029]/g, (c) => `\\u${c.charCodeAt(0).toString(16).padStart(4, "0")}`);
}

function compareBytes(a: Uint8Array, b: Uint8Array): number {
  const shared = Math.min(a.length, b.length);
  for (let i = 0; i < shared; i++) {
    const difference = (a[i] ?? 0) - (b[i] ?? 0);
    if (difference !== 0) return difference;
  }
  return a.length - b.length;
}

/** The reverse of `encodeMap`. Throws for malformed text. */
export function decodeMap(text: string): ReadonlyMap<string, string> {
  const value: unknown = JSON.parse(text);
  if (typeof value !== "object" || value === null || Array.isArray(value)) throw new Error("not a JSON object");
  const map = new Map<string, string>();
  for (const [key, entry] of Object.entries(value)) {
    if (typeof entry !== "string") throw new Error("a value is not a string");
    map.set(key, entry);
  }
  return map;
}

/**
 * Whether a delivery has the stored event's content. The two must share at least one scheme and agree on every shared
 * scheme, unless neither has any digests.
 */
export function digestsMatch(stored: string, given: readonly Digest[]): boolean {
  const byScheme = decodeMap(stored);
  let common = 0;
  for (const { scheme, value } of given) {
    const other = byScheme.get(scheme);
    if (other === undefined) continue;
    if (other !== hexOf(value)) return false;
    common++;
  }
  return common > 0 || (byScheme.size === 0 && given.length === 0);
}
