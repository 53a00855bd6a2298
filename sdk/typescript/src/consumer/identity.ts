/**
 * A message's identity is its event ID, digests and event time. To park or dead-letter a message, the consumer
 * publishes a copy to another queue, with the original identity in a header. sdk/vectors/README.md defines that
 * header's format.
 */

import type { Digest } from "../api/event.js";
import type { ObservedEvent } from "../api/observing.js";
import { hex, messageOf } from "../encoding/text.js";
import { isEventId } from "../api/validate.js";
import { copyHeaders, type Message, type Origin } from "./broker.js";
import { IdentityLostError, isUnavailable } from "./handler.js";
import { checkId, headerOf } from "./event-id.js";
import type { Settings } from "./options.js";

export interface Identity {
  /** Empty if the message has no usable ID. */
  readonly id: string;
  /**
   * Absent if unreadable. `time` is RFC 3339 text or empty, because a Date would drop the nanoseconds that the Go SDK
   * writes.
   */
  readonly content?: { readonly digests: readonly Digest[]; readonly time: string };
}

export interface Identified extends Identity {
  /** Why `content` is absent. */
  readonly cause?: unknown;
  /** True if the identity came from a copy's header rather than from the configured functions. */
  readonly copied?: boolean;
  /**
   * True if the ID was computed from a value that differs in a copy, such as the offset. A processed event could then
   * look new, so the handler may run only if the server already has a record for this ID.
   */
  readonly needsRecord?: boolean;
}

/**
 * A parked copy's identity header ends with this field, which repeats the copy's retry-time header. Matching times show
 * that the identity header was written when the copy was parked. Otherwise the header of a stored copy may hold
 * whatever the producer put there.
 */
export const dueField = "&due=";
export const digestsMax = 8;

/**
 * Returns a message's identity. The configured functions may derive it from the offset or timestamp, which differ in a
 * copy, so a copy's identity comes from its header. On the source queue, that header is ignored: a producer could set
 * it.
 */
export async function identify(settings: Settings, message: Message, from: Origin): Promise<Identified> {
  if (from === "source") return readIdentity(settings, message, "");
  const [header = "", due = ""] = headerOf(message, copyHeaders.identity).split(dueField);
  if (from === "deadLetter") return identifyDeadLetter(settings, message, header);
  const inDoubt = headerOf(message, copyHeaders.reason) === "IN_DOUBT";
  if (header === "" || (inDoubt && due !== headerOf(message, copyHeaders.retryAt))) {
    const found = await readIdentity(settings, message, "");
    return inDoubt ? requireRecordIfRaw(settings, message, found) : found;
  }
  const original = await restore(settings, message, header);
  // The ID function may have been unavailable when the message was parked, after an earlier delivery ran.
  return new URLSearchParams(header).get("id") === "" ? requireRecordIfRaw(settings, message, original) : original;
}

/**
 * Identifies a dead letter. It prefers the configured `id`, `digests` and `time` functions to the identity header,
 * because they may have been fixed since the message failed. Also, if the broker itself dead-lettered the message, any
 * such header came from the producer.
 */
async function identifyDeadLetter(settings: Settings, message: Message, header: string): Promise<Identified> {
  const found = await readIdentity(settings, message, "");
  if (isUnavailable(found.cause) || (found.content && (await isPortable(settings, message, found)))) return found;
  const original = await restore(settings, message, header);
  if (!(original.cause instanceof IdentityLostError)) return original;
  return requireRecordIfRaw(settings, message, found);
}

async function restore(settings: Settings, message: Message, header: string): Promise<Identified> {
  let original: Identity;
  try {
    original = decodeIdentity(header);
  } catch (error) {
    return { id: "", cause: new IdentityLostError(` (header ${copyHeaders.identity}: ${messageOf(error)})`), copied: true };
  }
  return original.content ? { ...original, copied: true } : readIdentity(settings, message, original.id);
}

export async function readIdentity(settings: Pick<Settings, "id" | "time" | "digests">, message: Message, knownId: string): Promise<Identified> {
  let id = knownId;
  try {
    id ||= checkId(await settings.id(message));
    const time = await settings.time(message);
    if (Number.isNaN(time?.getTime())) throw new Error("the event time is not a valid date");
    return { id, content: { digests: await settings.digests(message), time: time?.toISOString() ?? "" } };
  } catch (cause) {
    return { id, cause };
  }
}

/** Returns undefined if the identity is incomplete, unless the handler is observing. */
export function eventOf(
  settings: Pick<Settings, "name" | "handler">,
  identity: Identified,
  redeliveryWindowMs: number | undefined,
): ObservedEvent | undefined {
  const { name: consumer, handler } = settings;
  const { id, content, cause = "the message has no identity" } = identity;
  if (content === undefined) return handler.observing && { consumer, id, redeliveryWindowMs, unusable: cause };
  const { digests, time } = content;
  return { consumer, id, redeliveryWindowMs, digests, ...(time !== "" && { time: new Date(time) }) };
}

/** Whether a copy of the message would get the same identity without the identity header. */
export async function isPortable(settings: Settings, message: Message, identity: Identity): Promise<boolean> {
  return encodeIdentity(await readIdentity(settings, withoutOrigin(message), "")) === encodeIdentity(identity);
}

/** Simulates a copy of the message. A copy loses the broker-assigned values in `raw`, and an empty topic may change. */
function withoutOrigin(message: Message): Message {
  return { ...message, raw: undefined, topic: message.topic || "unknown" };
}

/** Whether the message is a copy whose original had an event ID other than `id`. */
export function isRenamed({ headers }: Message, id: string): boolean {
  const header = headers[copyHeaders.identity];
  return header !== undefined && ![null, "", id].includes(new URLSearchParams(header).get("id"));
}

/** Sets `needsRecord` if the event ID is derived from a broker-assigned value in `message.raw`, such as an offset. */
async function requireRecordIfRaw(settings: Settings, message: Message, found: Identified): Promise<Identified> {
  if (found.id === "") return found;
  try {
    return { ...found, needsRecord: (await settings.id(withoutOrigin(message))) !== found.id };
  } catch (cause) {
    return isUnavailable(cause) ? { id: found.id, cause, needsRecord: true } : { ...found, needsRecord: true };
  }
}

/** Encodes the identity header. The value is never empty, so it always replaces a header that the producer set. */
export function encodeIdentity({ id, content }: Identity): string {
  const fields = new URLSearchParams({ id });
  for (const { scheme, value } of content?.digests ?? []) fields.append("digest", `${hex(value)}.${scheme}`);
  return fields.toString() + (content ? `&time=${content.time}` : "");
}

/**
 * Decodes the identity header. Throws if its digests exceed the server's limits. Otherwise the server would reject the
 * claim as invalid, and that error stops the whole consumer.
 */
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

/** Returns the event's latest grant as a dead letter's identity header has it, or 0. */
export function decodeDeadAttempt(header: string): number {
  const field = new URLSearchParams(header).get("attempt") ?? "";
  return /^\d{1,10}$/.test(field) ? Number(field) : 0;
}

function decodeDigest(field: string): Digest {
  const [, digits, scheme] = /^((?:[\da-f]{2}){1,64})\.([^\0]{1,64})$/iu.exec(field) ?? [];
  if (digits === undefined || scheme === undefined) throw new Error("invalid digest");
  return { scheme, value: unhex(digits) };
}

export function unhex(digits: string): Uint8Array {
  return Uint8Array.from(digits.match(/../g) ?? [], (pair) => parseInt(pair, 16));
}
