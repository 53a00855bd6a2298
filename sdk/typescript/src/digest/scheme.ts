import type { Digest } from "../api/event.js";
import { isBytes, utf8, wellFormed } from "../encoding/text.js";
import { canonicalText } from "./canonical.js";
import { DigestError } from "./error.js";
import type { Node } from "./json-tree.js";
import { parse } from "./parse.js";
import { Selector, type Selection } from "./selection.js";
import { fromValue } from "./value.js";

/** A scheme is a named way to compute a digest. This prefix means canonical JSON (RFC 8785), hashed with SHA-256. */
const schemePrefix = "jcs-sha256/";
/** The name of the scheme that {@link raw} uses. */
export const schemeRaw = "raw-sha256";
/** The server's limit for a scheme name. */
const schemeBytesMax = 64;
/** The server's limit for the digests of one event. */
const schemesMax = 8;
/** The highest scheme version, as in the Go SDK. */
const versionMax = 2 ** 31 - 1;

/**
 * Configures a scheme. `include`, `optional` and `exclude` are lists of JSON Pointers that select the values to digest.
 *
 * If `include` and `optional` are empty, the digest covers the whole document. Otherwise a document that has none of
 * the listed values is rejected. The parent objects of a selected value are not themselves selected. An `exclude`
 * pointer that matches nothing is ignored.
 *
 * Pointers can traverse objects only. An array is selected whole or not at all, because an index does not identify an
 * element. A document is rejected if a pointer leads into one of its arrays.
 */
export interface SchemeConfig extends Selection {
  /**
   * The document type, such as "order", in characters of `[A-Za-z0-9._-]`. With `version` it forms the scheme's
   * name, such as "jcs-sha256/order.v2", which is limited to 64 bytes.
   */
  readonly schema: string;
  /** The version of the schema and the selection, at least 1. */
  readonly version: number;
}

/** Computes digests under one scheme. It is immutable. */
export interface Scheme {
  /** The scheme's name, such as "jcs-sha256/order.v2". */
  readonly name: string;
  /**
   * Computes the digest of a JSON document, given as bytes or a string.
   *
   * @throws {@link DigestError} if the document cannot be digested (as a rejected promise).
   */
  json(document: Uint8Array | string): Promise<Digest>;
  /**
   * Computes the digest of a value's `JSON.stringify` form. It rejects anything that `JSON.stringify` would silently
   * change or omit: undefined, functions, NaN, lone surrogates, and objects such as a Map or a class instance that
   * have no `toJSON`. A bigint is treated as a number. Byte arrays are rejected, so pass documents to `json`.
   *
   * @throws {@link DigestError} if the value cannot be digested (as a rejected promise).
   */
  value(value: unknown): Promise<Digest>;
  /**
   * Returns the canonical text. The digest is the SHA-256 of its UTF-8 encoding. With `lossless`, a number that would
   * lose precision, such as 1e400, is copied as written instead of rejected. The result then does not conform to
   * RFC 8785.
   *
   * @throws {@link DigestError} if the document cannot be digested.
   */
  canonical(document: Uint8Array | string, options?: { readonly lossless?: boolean }): string;
}

/**
 * Creates a scheme.
 *
 * @throws TypeError that lists every configuration error: an invalid name, or pointers that are invalid, redundant,
 *   contradictory or without effect.
 */
export function createScheme(config: SchemeConfig): Scheme {
  const errors: string[] = [];
  const name = schemeName(config.schema, config.version, errors);
  const selector = Selector.of(config, errors);
  if (errors.length > 0) throw new TypeError(`digest: new scheme: ${errors.join("\n")}`);
  return new JSONScheme(name, selector);
}

class JSONScheme implements Scheme {
  constructor(
    readonly name: string,
    private readonly selector: Selector,
  ) {}

  async json(document: Uint8Array | string): Promise<Digest> {
    return this.sum(parse(document));
  }

  async value(value: unknown): Promise<Digest> {
    return this.sum(fromValue(value));
  }

  canonical(document: Uint8Array | string, options?: { readonly lossless?: boolean }): string {
    return canonicalText(this.selector.apply(parse(document)), options?.lossless === true);
  }

  private sum(root: Node): Promise<Digest> {
    return digestOf(this.name, utf8(this.write(root)));
  }

  write(root: Node): string {
    return canonicalText(this.selector.apply(root));
  }
}

function schemeName(schema: string, version: number, errors: string[]): string {
  const name = `${schemePrefix}${schema}.v${String(version)}`;
  if (!/^[A-Za-z0-9._-]+$/.test(schema)) {
    errors.push("schema must be one or more characters of [A-Za-z0-9._-]");
  } else if (!Number.isInteger(version) || version < 1 || version > versionMax) {
    errors.push("version must be at least 1");
  } else if (name.length > schemeBytesMax) {
    errors.push(`scheme ${name} must be at most ${String(schemeBytesMax)} bytes`);
  }
  return name;
}

async function digestOf(scheme: string, content: Uint8Array<ArrayBuffer>): Promise<Digest> {
  return { scheme, value: new Uint8Array(await crypto.subtle.digest("SHA-256", content)) };
}

/** Computes digests under several schemes at once. It is immutable. */
export interface SchemeSet {
  /** Applies {@link Scheme.json} for each scheme, in order. It fails if any scheme rejects the document. */
  json(document: Uint8Array | string): Promise<Digest[]>;
  /** Applies {@link Scheme.value} for each scheme, in order. */
  value(value: unknown): Promise<Digest[]>;
}

/**
 * Creates a set of 1-8 schemes with distinct names, for migrating between schemes. Warifu compares a claim with a
 * record by the schemes that they have in common. To migrate:
 *
 * 1. Start with all clients sending the old scheme.
 * 2. Update the clients to send a set of the old and new schemes. New records then store both digests.
 * 3. One retention period after the last client was updated, no record has only the old digest. The clients can then
 *    send only the new scheme.
 *
 * @throws TypeError if there are no schemes, more than 8, or two with the same name.
 */
export function createSet(...schemes: readonly Scheme[]): SchemeSet {
  if (schemes.length < 1 || schemes.length > schemesMax) {
    throw new TypeError(`digest: new set: a set must have 1-${String(schemesMax)} schemes`);
  }
  const checked: JSONScheme[] = [];
  for (const s of schemes) {
    if (!(s instanceof JSONScheme)) throw new TypeError("digest: new set: every scheme must come from createScheme");
    if (checked.some((other) => other.name === s.name)) {
      throw new TypeError(`digest: new set: scheme ${s.name} appears twice; give each selection a different version`);
    }
    checked.push(s);
  }
  return {
    json: async (document) => sums(checked, parse(document)),
    value: async (value) => sums(checked, fromValue(value)),
  };
}

function sums(schemes: readonly JSONScheme[], root: Node): Promise<Digest[]> {
  const texts = schemes.map((s) => {
    try {
      return { name: s.name, text: s.write(root) };
    } catch (error) {
      throw error instanceof DigestError ? ofScheme(error, s.name) : error;
    }
  });
  return Promise.all(texts.map(({ name, text }) => digestOf(name, utf8(text))));
}

function ofScheme(e: DigestError, scheme: string): DigestError {
  return new DigestError({ kind: e.kind, pointer: e.pointer, offset: e.offset, cause: e.cause, scheme });
}

/**
 * Computes the digest of a whole JSON document, like {@link Scheme.json} without a selection. {@link SchemeConfig}
 * describes `schema` and `version`.
 */
export async function json(schema: string, version: number, document: Uint8Array | string): Promise<Digest> {
  return createScheme({ schema, version }).json(document);
}

/** Like {@link json}, but for a value's `JSON.stringify` form. See {@link Scheme.value}. */
export async function value(schema: string, version: number, v: unknown): Promise<Digest> {
  return createScheme({ schema, version }).value(v);
}

/**
 * Computes the SHA-256 of the bytes, or of a string's UTF-8 encoding, under the scheme "raw-sha256". Use it if
 * redeliveries repeat the content byte for byte.
 *
 * @throws {@link DigestError} if a string has a lone surrogate (as a rejected promise).
 * @throws TypeError if the content is neither bytes nor a string, such as a parsed body (as a rejected promise).
 */
export async function raw(content: Uint8Array | string): Promise<Digest> {
  if (typeof content !== "string") {
    // Frameworks often type a parsed body as `any`. Such objects convert to zero bytes, so all would share a digest.
    if (!isBytes(content)) throw new TypeError("digest: raw: content must be a Uint8Array or a string");
    return digestOf(schemeRaw, new Uint8Array(content));
  }
  if (!wellFormed(content)) throw new DigestError({ kind: "SURROGATE", pointer: "" });
  return digestOf(schemeRaw, utf8(content));
}

/**
 * Returns the canonical form of a whole JSON document.
 *
 * @throws {@link DigestError} if the document cannot be digested.
 */
export function canonical(document: Uint8Array | string): string {
  return canonicalText(parse(document));
}
