import { utf8 } from "../encoding/text.js";
import { DigestError, type DigestErrorKind, pointerTo } from "./error.js";
import { depthMax, type Node, type NumberText } from "./node.js";

/**
 * Reads one JSON text, more strictly than `JSON.parse`, which takes the last of
 * duplicate names, rounds integers and lets half surrogate pairs pass.
 */
export function parse(document: Uint8Array | string): Node {
  const reader =
    typeof document === "string" ? new Reader(document, "SURROGATE") : new Reader(decode(document), "UTF8");
  const root = reader.value();
  reader.space();
  if (reader.at < reader.text.length) throw reader.fault("SYNTAX");
  return root;
}

/** Stands for the first byte that is not UTF-8: no decoded text has a lone surrogate. */
const notUTF8 = "\udc80";

/**
 * Decodes bytes up to the first that are not UTF-8. Whatever reads on from there fails:
 * within a string it is UTF8, and elsewhere no JSON anyway.
 */
function decode(bytes: Uint8Array): string {
  const decoder = new TextDecoder("utf-8", { ignoreBOM: true }); // a mark is not JSON: keep it
  const text = decoder.decode(bytes);
  if (!text.includes("\ufffd")) return text;
  // U+FFFD may stand in the document itself. Where another was put in, the bytes differ.
  const again = utf8(text);
  let same = 0;
  while (same < again.length && again[same] === bytes[same]) same++;
  if (same === again.length) return text;
  while (isContinuation(again[same])) same--;
  return decoder.decode(bytes.subarray(0, same)) + notUTF8;
}

function isContinuation(byte: number | undefined): boolean {
  return byte !== undefined && (byte & 0xc0) === 0x80;
}

const literals: readonly (readonly [string, Node])[] = [["true", true], ["false", false], ["null", null]];

/** Where a document is being read. */
class Reader {
  at = 0;
  private readonly path: (string | number)[] = [];

  /** `lone` is what a lone surrogate within the text means. */
  constructor(
    readonly text: string,
    readonly lone: "SURROGATE" | "UTF8",
  ) {}

  fault(kind: DigestErrorKind): DigestError {
    return new DigestError({ kind, pointer: pointerTo(this.path), offset: utf8(this.text.slice(0, this.at)).length });
  }

  /** The next UTF-16 code unit, or NaN at the end, which equals nothing. */
  peek(): number {
    return this.text.charCodeAt(this.at);
  }

  space(): void {
    for (;;) {
      const c = this.peek();
      if (c !== 0x20 && c !== 0x09 && c !== 0x0a && c !== 0x0d) return;
      this.at++;
    }
  }

  value(): Node {
    this.space();
    const c = this.text.charAt(this.at);
    if (c === "{") return this.object();
    if (c === "[") return this.array();
    if (c === '"') return readString(this);
    if (c === "-" || isDigit(c)) return this.number();
    for (const [word, node] of literals) {
      if (this.text.startsWith(word, this.at)) {
        this.at += word.length;
        return node;
      }
    }
    throw this.fault("SYNTAX");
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

  /** Reads what is between brackets; `item` steps into the path, and items() out of it. */
  private items(end: string, item: () => void): void {
    if (this.path.length >= depthMax) throw this.fault("DEPTH");
    this.at++;
    if (this.take(end)) return;
    for (;;) {
      item();
      this.path.pop();
      if (this.take(end)) return;
      if (!this.take(",")) throw this.fault("SYNTAX");
    }
  }

  /** Whether `c` came next, behind white space; it is stepped over. */
  private take(c: string): boolean {
    this.space();
    return this.skip(c);
  }

  /** Reads the name of a member, and the colon. */
  private name(members: ReadonlyMap<string, Node>): string {
    this.space();
    if (this.text.charAt(this.at) !== '"') throw this.fault("SYNTAX");
    const name = readString(this);
    if (members.has(name)) {
      this.path.push(name);
      throw this.fault("DUPLICATE_KEY");
    }
    if (!this.take(":")) throw this.fault("SYNTAX");
    return name;
  }

  /** Steps over int [frac] [exp] of RFC 8259. What is refused is refused where it ends to be a number. */
  private number(): NumberText {
    const begin = this.at;
    this.skip("-");
    if (!this.skip("0")) this.digits();
    if (this.skip(".")) this.digits();
    if (this.skip("e") || this.skip("E")) {
      if (!this.skip("+")) this.skip("-");
      this.digits();
    }
    return { number: this.text.slice(begin, this.at) };
  }

  /** Whether `c` comes right here; it is stepped over. */
  private skip(c: string): boolean {
    if (this.text.charAt(this.at) !== c) return false;
    this.at++;
    return true;
  }

  /** Steps over digits, at least one. */
  private digits(): void {
    const begin = this.at;
    while (isDigit(this.text.charAt(this.at))) this.at++;
    if (this.at === begin) throw this.fault("SYNTAX");
  }
}

function isDigit(c: string): boolean {
  return c >= "0" && c <= "9"; // never "", which the end of the text is
}

/** Reads a string and returns its characters. */
function readString(r: Reader): string {
  r.at++;
  let out = "";
  let begin = r.at; // of what stands for itself
  for (;;) {
    const c = r.peek();
    if (c === quoteUnit || c === backslash) {
      out += r.text.slice(begin, r.at);
      if (c === quoteUnit) {
        r.at++;
        return out;
      }
      out += readEscape(r);
      begin = r.at;
    } else if (c >= 0xd800 && c <= 0xdfff) {
      if (!isPair(c, r.text.charCodeAt(r.at + 1))) throw r.fault(r.lone);
      r.at += 2;
    } else if (c >= 0x20) {
      r.at++;
    } else {
      throw r.fault("SYNTAX"); // at the end of the text too
    }
  }
}

const quoteUnit = 0x22;
const backslash = 0x5c;
const short: ReadonlyMap<string, string> = new Map([
  ['"', '"'], ["\\", "\\"], ["/", "/"], ["b", "\b"], ["f", "\f"], ["n", "\n"], ["r", "\r"], ["t", "\t"],
]);

function isPair(high: number, low: number): boolean {
  return high <= 0xdbff && low >= 0xdc00 && low <= 0xdfff;
}

/** Reads an escape, two of them where they are a surrogate pair. */
function readEscape(r: Reader): string {
  const character = short.get(r.text.charAt(r.at + 1));
  if (character !== undefined) {
    r.at += 2;
    return character;
  }
  const first = unitAt(r, r.at);
  if (first === undefined) throw r.fault("SYNTAX");
  if (first < 0xd800 || first > 0xdfff) {
    r.at += escapeLength;
    return String.fromCharCode(first);
  }
  const second = unitAt(r, r.at + escapeLength);
  if (second === undefined || !isPair(first, second)) throw r.fault("SURROGATE");
  r.at += 2 * escapeLength;
  return String.fromCharCode(first, second);
}

const escapeLength = "\\uXXXX".length;
const unitFormat = /\\u([0-9a-fA-F]{4})/y;

/** The code unit that is escaped as four digits at `at`. */
function unitAt(r: Reader, at: number): number | undefined {
  unitFormat.lastIndex = at;
  const digits = unitFormat.exec(r.text)?.[1];
  return digits === undefined ? undefined : Number.parseInt(digits, 16);
}
