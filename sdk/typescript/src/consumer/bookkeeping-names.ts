/**
 * The IDs of all bookkeeping events. sdk/vectors/README.md defines them. The server exempts them from HOLD, and leaves them out
 * of lists.
 */

import type { Digest } from "../api/event.js";
import { sha256Hex } from "../encoding/sha256.js";
import { hex, utf8 } from "../encoding/text.js";

/** Servers recognize this form. Its prefix is that of release 0.2.0, whose workers share these records. */
function prefixOf(subject: string): string {
  return `warifu/crash/${sha256Hex(utf8(subject))}`;
}

export function activeLeaseId(source: string): string {
  return `${prefixOf(source)}/active`;
}

/** Names the flag which says that a source has order keys. */
export function keyedSourceId(source: string): string {
  return `${prefixOf(source)}/keyed`;
}

/** Returns the names of a round's records: that of the start of a message's nth read or, with n = 0, that of their end. */
export function readRecordIds(source: string, position: string, body: Uint8Array, round: number): (n: number) => string {
  const prefix = prefixOf(`${source}\n${position}\n${sha256Hex(body)}`);
  return (n) => `${prefix}/read${round}x${n}`;
}

/** Lets these events pass a policy that requires a digest. */
export function sourceDigests(): Digest[] {
  return [{ scheme: "warifu-lease/1", value: Uint8Array.of(1) }];
}

export function reuseRecordId(unstampedDigest: Uint8Array): string {
  return `warifu/reuse/${hex(unstampedDigest)}`;
}
