import { utf8 } from "../encoding/text.js";

/**
 * Why a document cannot be digested. All SDKs use the same kinds, which the cases in `sdk/vectors` define.
 * A scheme is the configuration that selects, by JSON pointers, which values of a document to hash.
 *
 * - SYNTAX: the input is not exactly one JSON text (RFC 8259).
 * - UTF8: the input is not valid UTF-8. Parsers would replace the invalid bytes with U+FFFD.
 * - SURROGATE: a string has an unpaired surrogate.
 * - DUPLICATE_KEY: an object has the same name twice. Parsers disagree on which value wins.
 * - INTEGER: an integer is outside ±(2^53-1), where a double cannot represent every integer.
 * - RANGE: a number overflows a double or underflows to zero.
 * - DEPTH: the nesting is deeper than {@link depthMax}.
 * - MISSING: the document lacks a value that the scheme includes.
 * - INTO_ARRAY: one of the scheme's pointers leads into an array.
 * - UNENCODABLE: a JavaScript value, such as NaN or Infinity, has no JSON representation.
 */
export type DigestErrorKind =
  | "SYNTAX"
  | "UTF8"
  | "SURROGATE"
  | "DUPLICATE_KEY"
  | "INTEGER"
  | "RANGE"
  | "DEPTH"
  | "MISSING"
  | "INTO_ARRAY"
  | "UNENCODABLE";

const kindTexts: Readonly<Record<DigestErrorKind, string>> = {
  SYNTAX: "invalid JSON",
  UTF8: "invalid UTF-8",
  SURROGATE: "unpaired surrogate",
  DUPLICATE_KEY: "duplicate object key",
  INTEGER: "integer magnitude exceeds 2^53-1",
  RANGE: "number out of range for a double",
  DEPTH: "nesting too deep",
  MISSING: "missing a value that the scheme includes",
  INTO_ARRAY: "scheme pointer leads into an array",
  UNENCODABLE: "cannot be encoded as JSON",
};

/** The details of a `DigestError`. */
export interface DigestErrorFacts {
  readonly kind: DigestErrorKind;
  readonly pointer: string;
  readonly offset?: number | undefined;
  readonly scheme?: string | undefined;
  readonly cause?: unknown;
}

/**
 * Reports that a document cannot be digested. It contains member names but no values. Retrying with the same
 * document always fails.
 */
export class DigestError extends Error {
  override readonly name = "DigestError";
  readonly kind: DigestErrorKind;
  /**
   * A JSON pointer to the invalid value or member, or to the one that was being parsed. For MISSING and INTO_ARRAY,
   * it is the scheme's pointer. An empty string means the whole document.
   */
  readonly pointer: string;
  /** The UTF-8 byte offset at which parsing stopped, or undefined if the whole document was parsed. */
  readonly offset: number | undefined;
  /** If several schemes were applied to the document, the name of the one that rejected it. Otherwise undefined. */
  readonly scheme: string | undefined;

  constructor(facts: DigestErrorFacts) {
    super(textOf(facts), facts.cause === undefined ? undefined : { cause: facts.cause });
    this.kind = facts.kind;
    this.pointer = facts.pointer;
    this.offset = facts.offset;
    this.scheme = facts.scheme;
  }
}

function textOf(facts: DigestErrorFacts): string {
  let text = facts.scheme === undefined ? "" : `scheme ${facts.scheme}: `;
  text += `digest: ${kindTexts[facts.kind]}`;
  if (facts.pointer !== "") text += ` at ${quote(truncatePointer(facts.pointer))}`;
  if (facts.offset !== undefined) text += `, byte ${String(facts.offset)}`;
  if (facts.cause instanceof Error) text += `: ${facts.cause.message}`;
  return text;
}

const pointerBytesMax = 256;

function truncatePointer(pointer: string): string {
  let bytes = 0;
  let end = 0;
  for (const character of pointer) {
    bytes += utf8(character).length;
    if (bytes > pointerBytesMax) return pointer.slice(0, end) + "…";
    end += character.length;
  }
  return pointer;
}

const shortEscapes: ReadonlyMap<string, string> = new Map([
  ["\u0007", "\\a"], ["\b", "\\b"], ["\f", "\\f"], ["\n", "\\n"], ["\r", "\\r"], ["\t", "\\t"], ["\v", "\\v"],
  ['"', '\\"'], ["\\", "\\\\"],
]);

/** Quotes a string like Go's %q, so that both SDKs produce the same messages. */
export function quote(text: string): string {
  return `"${text.replace(/["\\]|[^\p{L}\p{M}\p{N}\p{P}\p{S} ]/gu, escaped)}"`;
}

function escaped(character: string): string {
  const short = shortEscapes.get(character);
  if (short !== undefined) return short;
  const code = character.codePointAt(0) ?? 0;
  const hex = code.toString(16);
  if (code < 0x20 || code === 0x7f) return `\\x${hex.padStart(2, "0")}`;
  return code > 0xffff ? `\\U${hex.padStart(8, "0")}` : `\\u${hex.padStart(4, "0")}`;
}

/** The member names and array indexes that lead to a value. */
export type Path = readonly (string | number)[];

/** Formats a path as a JSON pointer (RFC 6901). */
export function pointerTo(path: Path): string {
  let pointer = "";
  for (const step of path) pointer += "/" + String(step).replaceAll("~", "~0").replaceAll("/", "~1");
  return pointer;
}
