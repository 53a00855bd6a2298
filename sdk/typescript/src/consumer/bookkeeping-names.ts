/** The IDs of all bookkeeping events. sdk/vectors/README.md defines them, and the server exempts them from HOLD. */

import type { Digest } from "../api/event.js";
import { sha256Hex } from "../encoding/sha256.js";
import { hex, utf8 } from "../encoding/text.js";
import type { CrashRecord } from "./delivery/effect.js";

export const crashPrefix = "warifu/crash/";

/**
 * Names the crash marker. A replay has its own: a worker that saw a replay's crash would take it for the last try of a
 * message that someone has published again.
 */
export function markerId(eventId: string, replay: boolean): string {
  return `${crashPrefix}${sha256Hex(utf8(eventId))}${replay ? "/replay" : ""}`;
}

/**
 * Each copy has its own "tried" record. A worker that stops during an outage leaves an expired marker, which must count
 * against neither a duplicate, which has another root, nor the copy that this worker parks, which has a later attempt.
 */
export function crashRecordId(eventId: string, record: CrashRecord, root: string | undefined, parkedAtAttempt: number): string {
  const id = `${markerId(eventId, false)}/${record === "waiting" ? "held" : record}`; // these names are a stored format
  return record === "tried" && root !== undefined ? `${id}${root}x${parkedAtAttempt}` : id;
}

export function retryMarkerId(eventId: string, number: number): string {
  return `warifu/retry/${sha256Hex(utf8(eventId))}/${number}`;
}

export function savedScheduleId(eventId: string, attempt: number): string {
  return `warifu/retry/${sha256Hex(utf8(eventId))}/after${attempt}`;
}

export function sharedCompletionId(eventId: string): string {
  return `${markerId(eventId, false)}/done`;
}

/** It has the form of a crash record, so that the server exempts it from HOLD too. */
export function activeLeaseId(source: string): string {
  return `${markerId(source, false)}/active`;
}

/** Names the flag which says that a source has order keys. */
export function keyedSourceId(source: string): string {
  return `${markerId(source, false)}/keyed`;
}

/** Returns the names of a round's records: that of the start of a message's nth read or, with n = 0, that of their end. */
export function readRecordIds(source: string, position: string, body: Uint8Array, round: number): (n: number) => string {
  const marker = markerId(`${source}\n${position}\n${sha256Hex(body)}`, false);
  return (n) => `${marker}/read${round}x${n}`;
}

/** Lets these events pass a policy that requires a digest. */
export function sourceDigests(): Digest[] {
  return [{ scheme: "warifu-lease/1", value: Uint8Array.of(1) }];
}

export function reuseRecordId(unstampedDigest: Uint8Array): string {
  return `warifu/reuse/${hex(unstampedDigest)}`;
}
