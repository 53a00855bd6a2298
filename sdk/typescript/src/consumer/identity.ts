/**
 * A message's event ID, digests and event time, and the header that keeps them on its copies.
 * sdk/vectors/README.md defines the format.
 */

import type { Digest } from "../api/event.js";
import { hex, messageOf } from "../encoding/text.js";
import { isEventId } from "../api/validate.js";
import { copyHeaders, type Message, type Origin } from "./broker.js";
import { IdentityLostError } from "./handler.js";
import { checkId, headerOf, type IdSource } from "./id.js";
import type { Settings } from "./options.js";

export interface Identity {
  /** Empty if the message has no usable ID. */
  readonly id: string;
  /** Absent until it has been read. `time` is RFC 3339 or empty, because a Date would drop a Go worker's nanoseconds. */
  readonly content?: { readonly digests: readonly Digest[]; readonly time: string };
}

export interface Identified extends Identity {
  /** Why `content` is absent. */
  readonly cause?: unknown;
  /** True if the identity was read from a copy's header, without calling the ID source. */
  readonly copied?: boolean;
  /** See `HandlerCall.needsRecord`. */
  readonly needsRecord?: boolean;
}

/**
 * A parked copy's identity header ends with this field, which repeats the copy's retry time. Older SDKs pass a
 * producer's identity header on unchanged but set a new retry time, so the mismatch exposes such a header.
 */
export const dueField = "&due=";
const digestsMax = 8;

/**
 * Returns a message's identity. A copy has a new sequence number, offset and timestamp, so its identity comes from the
 * identity header. That header is ignored on source messages, because a producer could set it.
 */
export async function identify(settings: Settings, message: Message, from: Origin): Promise<Identified> {
  if (from === "source") return read(settings, message, "");
  const [header = "", due = ""] = headerOf(message, copyHeaders.identity).split(dueField);
  if (from === "deadLetter") return identifyDeadLetter(settings, message, header);
  const inDoubt = headerOf(message, copyHeaders.reason) === "IN_DOUBT";
  if (header === "" || (inDoubt && due !== headerOf(message, copyHeaders.retryAt))) {
    const found = await read(settings, message, "");
    return { ...found, needsRecord: inDoubt && dependsOnRaw(settings.id, message, found.id) };
  }
  return restore(settings, message, header);
}

/**
 * Identifies a dead letter. It prefers the configured functions to the identity header, because they may have been
 * fixed since. Also, if the broker dead-lettered the message, the header came from its producer.
 */
async function identifyDeadLetter(settings: Settings, message: Message, header: string): Promise<Identified> {
  const found = await read(settings, message, "");
  if (found.content && (await isPortable(settings, message, found))) return found;
  const original = await restore(settings, message, header);
  if (!(original.cause instanceof IdentityLostError)) return original;
  return { ...found, needsRecord: dependsOnRaw(settings.id, message, found.id) };
}

async function restore(settings: Settings, message: Message, header: string): Promise<Identified> {
  let original: Identity;
  try {
    original = decodeIdentity(header);
  } catch (error) {
    return { id: "", cause: new IdentityLostError(` (header ${copyHeaders.identity}: ${messageOf(error)})`), copied: true };
  }
  return original.content ? { ...original, copied: true } : read(settings, message, original.id);
}

async function read(settings: Settings, message: Message, knownId: string): Promise<Identified> {
  let id = knownId;
  try {
    id ||= checkId(settings.id(message));
    const time = settings.time(message);
    if (Number.isNaN(time?.getTime())) throw new Error("the event time is not a valid date");
    return { id, content: { digests: await settings.digests(message), time: time?.toISOString() ?? "" } };
  } catch (cause) {
    return { id, cause };
  }
}

/** Whether a copy without the loop's headers has the same identity. */
export async function isPortable(settings: Settings, message: Message, identity: Identity): Promise<boolean> {
  return encodeIdentity(await read(settings, withoutOrigin(message), "")) === encodeIdentity(identity);
}

/** Simulates a copy of the message. A copy loses the broker-assigned values in `raw`, and an empty topic may change. */
function withoutOrigin(message: Message): Message {
  return { ...message, raw: undefined, topic: message.topic || "unknown" };
}

/** Whether the message is a copy of an event with another ID. */
export function isRenamed({ headers }: Message, id: string): boolean {
  const header = headers[copyHeaders.identity];
  return header !== undefined && ![null, "", id].includes(new URLSearchParams(header).get("id"));
}

/** Whether `source` needs `message.raw`, which has the broker-assigned values, to return `id`. */
function dependsOnRaw(source: IdSource, message: Message, id: string): boolean {
  try {
    return source(withoutOrigin(message)) !== id;
  } catch {
    return true;
  }
}

/** Encodes the identity header. The value is never empty, so it always replaces a header that the producer set. */
export function encodeIdentity({ id, content }: Identity): string {
  const fields = new URLSearchParams({ id });
  for (const { scheme, value } of content?.digests ?? []) fields.append("digest", `${hex(value)}.${scheme}`);
  return fields.toString() + (content ? `&time=${content.time}` : "");
}

/** Decodes the identity header. It applies the server's limits, because a claim with invalid digests stops the loop. */
export function decodeIdentity(header: string): Identity {
  decodeURIComponent(header); // throws for the invalid escapes that URLSearchParams accepts
  const fields = new URLSearchParams(header);
  const [id, time] = [fields.get("id"), fields.get("time")];
  if (id === "" && time === null) return { id };
  if (id === null || !isEventId(id)) throw new Error("invalid event ID");
  if (time === null) return { id };
  if (time !== "" && (!/^\d{4}-\d\d-\d\dT[\d:.]+Z$/.test(time) || Number.isNaN(Date.parse(time)))) throw new Error("invalid event time");
  const digests = fields.getAll("digest").map(decodeDigest);
  if (digests.length > digestsMax || new Set(digests.map(({ scheme }) => scheme)).size < digests.length) throw new Error("invalid digest");
  return { id, content: { digests, time } };
}

function decodeDigest(field: string): Digest {
  const [, digits, scheme] = /^((?:[\da-f]{2}){1,64})\.([^\0]{1,64})$/iu.exec(field) ?? [];
  if (digits === undefined || scheme === undefined) throw new Error("invalid digest");
  return { scheme, value: Uint8Array.from(digits.match(/../g) ?? [], (pair) => parseInt(pair, 16)) };
}
