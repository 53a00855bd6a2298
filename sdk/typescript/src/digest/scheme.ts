import type { Digest } from "../event.js";
import { isBytes, utf8, wellFormed } from "../text.js";
import { canonicalText } from "./canonical.js";
import { DigestError } from "./error.js";
import type { Node } from "./node.js";
import { parse } from "./parse.js";
import { Choice, type Selection } from "./selection.js";
import { fromValue } from "./value.js";

/** Names the algorithm: RFC 8785, then SHA-256. */
const schemePrefix = "jcs-sha256/";
/** The scheme of {@link raw}. */
export const schemeRaw = "raw-sha256";
/** The contract's bound for the name of a scheme. */
const schemeBytesMax = 64;
/** The contract's bound for the digests of one event. */
const schemesMax = 8;
/** As in Go: what one language takes, all do. */
const versionMax = 2 ** 31 - 1;

/**
 * Describes a scheme. Everything counts when `include` and `optional` are empty; with
 * them, a document that has nothing of either is refused. Objects on the way to what
 * counts do not count themselves. Where what `exclude` names is missing there is nothing
 * to leave out.
 *
 * Pointers lead through objects. An array counts as a whole or not at all: an index says
 * where something stands, not what it is, and a document whose array a pointer leads into
 * is refused.
 */
export interface SchemeConfig extends Selection {
  /**
   * Names what the documents are, such as "order": characters of `[A-Za-z0-9._-]`. With
   * `version` it makes the scheme "jcs-sha256/order.v2", of at most 64 bytes.
   */
  readonly schema: string;
  /** Of the schema and of the selection; 1 or more. */
  readonly version: number;
}

/** Makes digests. It does not change. */
export interface Scheme {
  /** "jcs-sha256/order.v2". */
  readonly name: string;
  /**
   * The digest of a JSON document: its bytes, or its text.
   *
   * @throws {@link DigestError} for a document that has none (the promise is rejected)
   */
  json(document: Uint8Array | string): Promise<Digest>;
  /**
   * The digest of what `JSON.stringify` makes of a value. It refuses what that changes or
   * leaves out in silence: undefined, functions, NaN, lone surrogates, and objects that
   * are more than their members (a Map, an instance of a class) and have no `toJSON`. A
   * bigint is the number. Bytes are refused too: documents go to `json`.
   *
   * @throws {@link DigestError} for a value that has none (the promise is rejected)
   */
  value(value: unknown): Promise<Digest>;
  /**
   * The text whose SHA-256, in UTF-8, is the digest. With `lossless`, a number that would be
   * rejected, such as a 64-bit ID, is copied as written; the result is then not RFC 8785.
   *
   * @throws {@link DigestError} for a document that has none
   */
  canonical(document: Uint8Array | string, options?: { readonly lossless?: boolean }): string;
}

/**
 * Makes a scheme.
 *
 * @throws TypeError with all faults of the configuration: bad names, bad pointers,
 * pointers that say the same twice, contradict each other or have no effect
 */
export function createScheme(config: SchemeConfig): Scheme {
  return newScheme(config);
}

class JSONScheme implements Scheme {
  constructor(
    readonly name: string,
    private readonly choice: Choice,
  ) {}

  async json(document: Uint8Array | string): Promise<Digest> {
    return this.sum(parse(document));
  }

  async value(value: unknown): Promise<Digest> {
    return this.sum(fromValue(value));
  }

  canonical(document: Uint8Array | string, options?: { readonly lossless?: boolean }): string {
    return canonicalText(this.choice.from(parse(document)), options?.lossless === true);
  }

  private sum(root: Node): Promise<Digest> {
    return digestOf(this.name, utf8(this.write(root)));
  }

  write(root: Node): string {
    return canonicalText(this.choice.from(root));
  }
}

function newScheme(config: SchemeConfig): JSONScheme {
  const faults: string[] = [];
  const name = schemeName(config.schema, config.version, faults);
  const choice = Choice.of(config, faults);
  if (faults.length > 0) throw new TypeError(`digest: new scheme: ${faults.join("\n")}`);
  return new JSONScheme(name, choice);
}

function schemeName(schema: string, version: number, faults: string[]): string {
  const name = `${schemePrefix}${schema}.v${String(version)}`;
  if (!/^[A-Za-z0-9._-]+$/.test(schema)) {
    faults.push("schema must be characters of [A-Za-z0-9._-]");
  } else if (!Number.isInteger(version) || version < 1 || version > versionMax) {
    faults.push("version must be 1 or more");
  } else if (name.length > schemeBytesMax) {
    faults.push(`scheme ${name} must be at most ${String(schemeBytesMax)} bytes`);
  }
  return name;
}

async function digestOf(scheme: string, content: Uint8Array<ArrayBuffer>): Promise<Digest> {
  return { scheme, value: new Uint8Array(await crypto.subtle.digest("SHA-256", content)) };
}

/** Digests of several schemes at once. It does not change. */
export interface SchemeSet {
  /** As {@link Scheme.json}, for each scheme, in their order. When one of them refuses the document there are none. */
  json(document: Uint8Array | string): Promise<Digest[]>;
  /** As {@link Scheme.value}, for each scheme. */
  value(value: unknown): Promise<Digest[]>;
}

/**
 * Makes a set of 1-8 schemes, no name twice, to change a scheme without a gap. Two sides
 * that have a scheme in common compare that:
 *
 * 1. All senders of claims give the old scheme.
 * 2. They are changed, one after the other, to give the set of old and new. Each event
 *    that is claimed under it is remembered with both.
 * 3. One retention after the last was changed nothing is remembered with the old one
 *    alone, and they may give the new scheme only.
 *
 * @throws TypeError for none, more than 8, or a name that is there twice
 */
export function createSet(...schemes: readonly Scheme[]): SchemeSet {
  if (schemes.length < 1 || schemes.length > schemesMax) {
    throw new TypeError(`digest: new set: schemes must be 1-${String(schemesMax)}`);
  }
  const own: JSONScheme[] = [];
  for (const s of schemes) {
    if (!(s instanceof JSONScheme)) throw new TypeError("digest: new set: a scheme is none of createScheme");
    if (own.some((other) => other.name === s.name)) {
      throw new TypeError(`digest: new set: scheme ${s.name} is there twice: another selection needs another version`);
    }
    own.push(s);
  }
  return {
    json: async (document) => sums(own, parse(document)),
    value: async (value) => sums(own, fromValue(value)),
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
 * The digest of a whole JSON document: {@link Scheme.json} of a scheme without a
 * selection. Schema and version are as in {@link SchemeConfig}.
 */
export async function json(schema: string, version: number, document: Uint8Array | string): Promise<Digest> {
  return createScheme({ schema, version }).json(document);
}

/** {@link json} for what `JSON.stringify` makes of a value: see {@link Scheme.value}. */
export async function value(schema: string, version: number, v: unknown): Promise<Digest> {
  return createScheme({ schema, version }).value(v);
}

/**
 * The SHA-256 of the bytes as they are, or of a text as UTF-8, under the scheme
 * "raw-sha256": for content that redeliveries repeat byte for byte.
 *
 * @throws {@link DigestError} for a text with a lone surrogate; TypeError for what is
 * neither bytes nor a text, such as a body that was parsed (the promise is rejected)
 */
export async function raw(content: Uint8Array | string): Promise<Digest> {
  if (typeof content !== "string") {
    // Said by JavaScript's callers, and where frameworks type bodies as any: the bytes of
    // every other object are none, and all of them would have one digest.
    if (!isBytes(content)) throw new TypeError("digest: raw: content must be a Uint8Array or a string");
    return digestOf(schemeRaw, new Uint8Array(content));
  }
  if (!wellFormed(content)) throw new DigestError({ kind: "SURROGATE", pointer: "" });
  return digestOf(schemeRaw, utf8(content));
}

/**
 * The canonical form of a whole JSON document.
 *
 * @throws {@link DigestError} for a document that has none
 */
export function canonical(document: Uint8Array | string): string {
  return canonicalText(parse(document));
}
