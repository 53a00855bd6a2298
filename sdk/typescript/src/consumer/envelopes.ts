/**
 * Parses the envelopes of SNS, EventBridge and CloudEvents. A CloudEvent has its attributes either in the message's
 * headers (binary mode) or in a JSON body (structured mode).
 */

import { canonicalText } from "../digest/canonical.js";
import { key } from "../digest/event-id.js";
import { parse } from "../digest/parse.js";
import { lookUp, members } from "../http/json-pointer.js";
import { sha256Hex } from "../encoding/sha256.js";
import { base64Decode, utf8, wellFormed } from "../encoding/text.js";
import { isEventId } from "../api/validate.js";
import type { Message } from "./broker.js";
import { headerOf } from "./event-id.js";

export interface Opened {
  /** A function throws if a message that is otherwise usable has no ID. */
  readonly id: string | (() => string);
  readonly time: string;
  /** The part of the envelope that the digest covers. */
  readonly attributes: readonly string[];
  /** Leaves the payload out of the digest, because a resend changes parts of it. */
  readonly attributesOnly?: true;
  readonly inner: Message;
}

/** Joins values like `digest.key`. That function rejects lone surrogates, but here they become U+FFFD, as in the Go SDK. */
export function joinAttributes(values: readonly string[]): Uint8Array {
  return utf8(values.map((value) => `${utf8(value).length}:${value}`).join(""));
}

export function canonicalPayload(body: Uint8Array): Uint8Array {
  try {
    const root = parse(body);
    return utf8(root === null ? "" : canonicalText(root, true)); // null and an empty body both mean no payload
  } catch {
    return body;
  }
}

/** The members of a JSON object as they were written, so numbers stay exact. */
export class JsonObject {
  /** Empty unless the body is a JSON object with distinct member names. */
  readonly members: ReadonlyMap<string, string>;

  constructor(body: Uint8Array) {
    const root = lookUp(body, []);
    const all = root.found === "VALUE" && root.text.startsWith("{") ? [...members(root.text)] : [];
    const distinct = new Map(all);
    this.members = distinct.size === all.length ? distinct : new Map();
  }

  isString(name: string): boolean {
    return this.members.get(name)?.startsWith('"') === true;
  }

  /** A string's value, "" for null or an absent member, and otherwise the JSON text. */
  text(name: string): string {
    const json = this.members.get(name) ?? "null";
    if (json === "null") return "";
    return this.isString(name) ? String(JSON.parse(json)) : json;
  }

  json(name: string): Uint8Array {
    return utf8(this.members.get(name) ?? "");
  }
}

/** Unwraps an SNS notification. Any other message is assumed to use SNS raw delivery, which has no envelope. */
export function openSns(message: Message, body = new JsonObject(message.body)): Opened {
  if (body.text("Type") !== "Notification" || body.text("TopicArn") === "" || !body.isString("Message")) {
    return { id: "", time: "", attributes: [], inner: message };
  }
  const added = [...new JsonObject(body.json("MessageAttributes")).members].map(
    ([name, attribute]) => [name, new JsonObject(utf8(attribute)).text("Value")] as const,
  );
  const inner = { ...message, headers: { ...message.headers, ...Object.fromEntries(added) }, body: utf8(body.text("Message")) };
  return { id: body.text("MessageId"), time: body.text("Timestamp"), attributes: [], inner };
}

/** Removes an SNS envelope, if there is one, and parses the remaining body. */
function withoutSns(message: Message): [Message, JsonObject] {
  const body = new JsonObject(message.body);
  const { inner } = openSns(message, body);
  return [inner, inner === message ? body : new JsonObject(inner.body)];
}

export function openEventBridge(message: Message): Opened {
  const [inner, body] = withoutSns(message);
  if (!body.isString("source") || !body.isString("detail-type") || !body.members.has("detail")) {
    throw new Error("the body is not an EventBridge event with source, detail-type and detail; make the rule send the whole event");
  }
  const attributes = ["account", "source", "detail-type"].map((name) => body.text(name));
  return { id: body.text("id"), time: body.text("time"), attributes, inner: { ...inner, body: body.json("detail") } };
}

export function openCloudEvent(message: Message): Opened {
  const [inner, body] = withoutSns(message);
  const binary = binaryAttributes(inner);
  // CloudEvents headers do not prove binary mode, because a structured event may repeat its attributes there. So the
  // event also counts as structured if its body is a CloudEvent with the same ID and source as the headers. The content
  // type would settle the question, but not every broker provides it as a header.
  const structured = binary === undefined || (body.isString("specversion") && ["id", "source"].every((name) => body.text(name) === binary(name)));
  const attribute = structured ? (name: string): string => body.text(name) : binary;
  for (const name of ["specversion", "id", "source", "type"]) {
    // Require a string ID. A value such as {} could be the same for different events.
    const value = structured && name === "id" && !body.isString(name) ? "" : attribute(name);
    // Decoding turns invalid text into U+FFFD, which could make different IDs equal.
    if (value === "" || !wellFormed(value) || value.includes("\uFFFD")) {
      throw new Error(`the message has no valid CloudEvents attribute "${name}"; send one event per message, in binary or structured JSON mode`);
    }
  }
  const id = key(attribute("source"), attribute("id"));
  return {
    id: isEventId(id) ? id : `sha256:${sha256Hex(utf8(id))}`, // an unhashed ID starts with a length, never with "sha256:"
    time: attribute("time"),
    attributes: ["source", "type", "subject"].map(attribute),
    inner: structured ? { ...inner, body: structuredData(body) } : inner,
  };
}

/** Returns a reader of the CloudEvents headers, whose prefix varies by broker, or undefined if there are none. */
function binaryAttributes(message: Message): ((name: string) => string) | undefined {
  const prefix = ["ce_", "ce-", "cloudEvents_", "cloudEvents:"].find(
    (p) => headerOf(message, `${p}specversion`) !== "" && headerOf(message, `${p}id`) !== "",
  );
  if (prefix === undefined) return undefined;
  return (name) => (prefix === "ce-" ? decodeAttribute(headerOf(message, prefix + name)) : headerOf(message, prefix + name));
}

/** Undoes the quoting and percent-encoding of the NATS and HTTP bindings. A value that the producer did not encode is kept. */
function decodeAttribute(header: string): string {
  const value = /^".*"$/s.test(header) ? header.slice(1, -1).replace(/\\(.)/gs, "$1") : header;
  try {
    return decodeURIComponent(value);
  } catch {
    return value;
  }
}

/** Returns the body that the event would have in binary mode. */
function structuredData(event: JsonObject): Uint8Array {
  const encoded = event.text("data_base64");
  if (encoded === "") {
    return /^$|^[^;]*[/+]json *(;|$)/i.test(event.text("datacontenttype")) ? event.json("data") : utf8(event.text("data"));
  }
  try {
    if (event.text("data") === "") return base64Decode(encoded.replaceAll("=", ""));
  } catch {
    // Reported below.
  }
  throw new Error("the CloudEvent must have either data or valid Base64 in data_base64");
}
