/** Compares an event's digests. Two digests are comparable only if the same hashing scheme computed them. */

import type { Digest } from "../../api/event.js";

const digestsMax = 8;

/** DIFFER means that a common scheme has different values. For NO_COMMON, the consumer's policy decides. */
export type Agreement = "AGREE" | "DIFFER" | "NO_COMMON";

export function compare(stored: readonly Digest[], given: readonly Digest[]): Agreement {
  if (stored.length === 0 && given.length === 0) return "AGREE";
  const common = stored.flatMap((a) => given.filter((b) => b.scheme === a.scheme).map((b) => equal(a.value, b.value)));
  if (common.includes(false)) return "DIFFER";
  return common.length > 0 ? "AGREE" : "NO_COMMON";
}

/** Reports whether the digests count as different content. */
export function mismatch(stored: readonly Digest[], given: readonly Digest[], acceptNoCommonScheme: boolean): boolean {
  const agreement = compare(stored, given);
  return agreement === "DIFFER" || (agreement === "NO_COMMON" && !acceptNoCommonScheme);
}

/** Returns the digests to store after a takeover. New schemes are added only if a common scheme agrees. */
export function mergeDigests(stored: readonly Digest[], given: readonly Digest[]): readonly Digest[] {
  if (compare(stored, given) !== "AGREE") return stored;
  const added = given.filter((b) => !stored.some((a) => a.scheme === b.scheme));
  return [...stored, ...added].slice(0, digestsMax);
}

function equal(a: Uint8Array, b: Uint8Array): boolean {
  return a.length === b.length && a.every((byte, at) => byte === b[at]);
}
