import { utf8 } from "../encoding/text.js";
import { DigestError, type DigestErrorKind, pointerTo } from "./error.js";
import { depthMax, type Node, type NumberText } from "./json-tree.js";

/** Parses one JSON text. Unlike `JSON.parse`, it rejects duplicate names and lone surrogates, and rounds no numbers. */
export function parse(document: Uint8Array | string): Node {
  const parser =
    typeof document === "string" ? new Parser(document, "SURROGATE") : new Parser(decode(document), "UTF8");
  const root = parser.value();
  parser.skipSpace();
  if (parser.pos < parser.text.length) throw parser.fail("SYNTAX");
  return root;
}

/** Marks the position of invalid UTF-8. It is a lone surrogate, which valid input never decodes to. */
const notUTF8 = "\udc80";

/**
 * Decodes up to the first invalid UTF-8 sequence, and appends `notUTF8` there. The parser then fails at that position,
 * with the error kind "UTF8" inside a string and "SYNTAX" elsewhere.
 */
function decode(bytes: Uint8Array): string {
  const decoder = new TextDecoder("utf-8", { ignoreBOM: true }); // keeps a byte order mark, so that it is rejected
  const text = decoder.decode(bytes);
  if (!text.includes("\ufffd")) return text;
  // The decoder replaces invalid bytes with U+FFFD, but the document may also contain that character. To tell them
  // apart, encode the text again: it first differs from the input at a replacement.
  const reencoded = utf8(text);
  let same = 0;
  while (same < reencoded.length && reencoded[same] === bytes[same]) same++;
  if (same === reencoded.length) return text;
  while (isContinuation(reencoded[same])) same--;
  return decoder.decode(bytes.subarray(0, same)) + notUTF8;
}

function isContinuation(byte: number | undefined): boolean {
  return byte !== undefined && (byte & 0xc0) === 0x80;
}

const literals: readonly (readonly [string, Node])[] = [["true", true], ["false", false], ["null", null]];

class Parser {
  pos = 0;
  private readonly path: (string | number)[] = [];

  /** `loneSurrogateKind` is the error to report for an unescaped lone surrogate. */
  constructor(
    readonly text: string,
    readonly loneSurrogateKind: "SURROGATE" | "UTF8",
  ) {}

  fail(kind: DigestErrorKind): DigestError {
    return new DigestError({ kind, pointer: pointerTo(this.path), offset: utf8(this.text.slice(0, this.pos)).length });
  }

  /** The next UTF-16 code unit, or NaN at the end. */
  peek(): number {
    return this.text.charCodeAt(this.pos);
  }

  skipSpace(): void {
    for (;;) {
      const c = this.peek();
      if (c !== 0x20 && c !== 0x09 && c !== 0x0a && c !== 0x0d) return;
      this.pos++;
    }
  }

  value(): Node {
    this.skipSpace();
    const c = this.text.charAt(this.pos);
    if (c === "{") return this.object();
    if (c === "[") return this.array();
    if (c === '"') return readString(this);
    if (c === "-" || isDigit(c)) return this.number();
    for (const [word, node] of literals) {
      if (this.text.startsWith(word, this.pos)) {
        this.pos += word.length;
        return node;
      }
    }
    throw this.fail("SYNTAX");
  }

  private array(): Node {
    const values: Node[] = [];
    this.items("]", () => {
      this.path.push(values.length);
      values.push(this.value());
    });
    return values;
  }

  private object(): Node {
    const members = new Map<string, Node>();
    this.items("}", () => {
      const name = this.name(members);
      this.path.push(name);
      members.set(name, this.value());
    });
    return members;
  }

  /** Parses comma-separated items up to `end`. `item` must push one path entry, which this method pops. */
  private items(end: string, item: () => void): void {
    if (this.path.length >= depthMax) throw this.fail("DEPTH");
    this.pos++;
    if (this.consume(end)) return;
    for (;;) {
      item();
      this.path.pop();
      if (this.consume(end)) return;
      if (!this.consume(",")) throw this.fail("SYNTAX");
    }
  }

  /** Skips white space and then `c`. Returns whether `c` was there. */
  private consume(c: string): boolean {
    this.skipSpace();
    return this.skip(c);
  }

  /** Reads the name of a member, and the colon. */
  private name(members: ReadonlyMap<string, Node>): string {
    this.skipSpace();
    if (this.text.charAt(this.pos) !== '"') throw this.fail("SYNTAX");
    const name = readString(this);
    if (members.has(name)) {
      this.path.push(name);
      throw this.fail("DUPLICATE_KEY");
    }
    if (!this.consume(":")) throw this.fail("SYNTAX");
    return name;
  }

  /** Parses a number by the grammar of RFC 8259. An error points to the first invalid character. */
  private number(): NumberText {
    const start = this.pos;
    this.skip("-");
    if (!this.skip("0")) this.digits();
    if (this.skip(".")) this.digits();
    if (this.skip("e") || this.skip("E")) {
      if (!this.skip("+")) this.skip("-");
      this.digits();
    }
    return { number: this.text.slice(start, this.pos), parsed: true };
  }

  private skip(c: string): boolean {
    if (this.text.charAt(this.pos) !== c) return false;
    this.pos++;
    return true;
  }

  private digits(): void {
    const start = this.pos;
    while (isDigit(this.text.charAt(this.pos))) this.pos++;
    if (this.pos === start) throw this.fail("SYNTAX");
  }
}

function isDigit(c: string): boolean {
  return c >= "0" && c <= "9"; // false for "", the end of the input
}

function readString(p: Parser): string {
  p.pos++;
  let out = "";
  let start = p.pos; // where the current run without escapes starts
  for (;;) {
    const c = p.peek();
    if (c === quoteUnit || c === backslash) {
      out += p.text.slice(start, p.pos);
      if (c === quoteUnit) {
        p.pos++;
        return out;
      }
      out += readEscape(p);
      start = p.pos;
    } else if (c >= 0xd800 && c <= 0xdfff) {
      if (!isPair(c, p.text.charCodeAt(p.pos + 1))) throw p.fail(p.loneSurrogateKind);
      p.pos += 2;
    } else if (c >= 0x20) {
      p.pos++;
    } else {
      throw p.fail("SYNTAX"); // a control character or the end of the input
    }
  }
}

const quoteUnit = 0x22;
const backslash = 0x5c;
const shortEscapes: ReadonlyMap<string, string> = new Map([
  ['"', '"'], ["\\", "\\"], ["/", "/"], ["b", "\b"], ["f", "\f"], ["n", "\n"], ["r", "\r"], ["t", "\t"],
]);

function isPair(high: number, low: number): boolean {
  return high <= 0xdbff && low >= 0xdc00 && low <= 0xdfff;
}

/** Parses one escape sequence, or two that form a surrogate pair. */
function readEscape(p: Parser): string {
  const character = shortEscapes.get(p.text.charAt(p.pos + 1));
  if (character !== undefined) {
    p.pos += 2;
    return character;
  }
  const first = unitAt(p, p.pos);
  if (first === undefined) throw p.fail("SYNTAX");
  if (first < 0xd800 || first > 0xdfff) {
    p.pos += escapeLength;
    return String.fromCharCode(first);
  }
  const second = unitAt(p, p.pos + escapeLength);
  if (second === undefined || !isPair(first, second)) throw p.fail("SURROGATE");
  p.pos += 2 * escapeLength;
  return String.fromCharCode(first, second);
}

const escapeLength = "\\uXXXX".length;
const unitFormat = /\\u([0-9a-fA-F]{4})/y;

/** Decodes the \uXXXX escape at `pos`, if there is one. */
function unitAt(p: Parser, pos: number): number | undefined {
  unitFormat.lastIndex = pos;
  const digits = unitFormat.exec(p.text)?.[1];
  return digits === undefined ? undefined : Number.parseInt(digits, 16);
}
