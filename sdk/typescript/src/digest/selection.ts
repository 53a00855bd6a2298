import { wellFormed } from "../encoding/text.js";
import { DigestError, quote } from "./error.js";
import { isArray, isObject, type Node } from "./node.js";

/** How many pointers one scheme has at most. */
const pointersMax = 256;

/** Selects the parts of a document that the digest covers. */
export interface Selection {
  /** JSON pointers (RFC 6901) to required values. A document that lacks one of them is rejected. */
  readonly include?: readonly string[];
  /** Like `include`, but the values may be missing. */
  readonly optional?: readonly string[];
  /** Pointers to values to leave out of the included parts. */
  readonly exclude?: readonly string[];
}

/** A JSON pointer of a scheme. */
interface Pointer {
  readonly text: string;
  readonly names: readonly string[];
  readonly optional: boolean;
}

/** Where pointers lead: an end of one, or on. */
interface Trie {
  end: boolean;
  readonly next: Map<string, Trie>;
}

/** A selection that was checked. */
export class Selector {
  private constructor(
    private readonly include: readonly Pointer[],
    private readonly exclude: readonly Pointer[],
    private readonly included: Trie | undefined = buildTrie(include), // undefined: everything
    private readonly excluded: Trie | undefined = buildTrie(exclude), // undefined: nothing
  ) {}

  /** Reads a selection; what is wrong with it is added to `faults`. */
  static of(s: Selection, errors: string[]): Selector {
    const [include = [], optional = [], exclude = []] = [s.include, s.optional, s.exclude];
    if (include.length + optional.length + exclude.length > pointersMax) {
      errors.push(`a scheme must have at most ${String(pointersMax)} pointers in total`);
      return new Selector([], []);
    }
    const pointerErrors: string[] = [];
    const read = (texts: readonly string[], optional: boolean): Pointer[] =>
      texts.map((text) => ({ text, names: splitPointer(text, pointerErrors), optional }));
    const pointers = [...read(include, false), ...read(optional, true)];
    const excluded = read(exclude, false);
    if (pointerErrors.length === 0) {
      pointerErrors.push(...overlaps(pointers), ...overlaps(excluded), ...contradictions(pointers, excluded));
    }
    errors.push(...pointerErrors);
    return new Selector(pointers, excluded);
  }

  /** The part of the document that counts. */
  apply(root: Node): Node {
    for (const p of this.include) {
      if (!lookup(p, root) && !p.optional) throw new DigestError({ kind: "MISSING", pointer: p.text });
    }
    for (const p of this.exclude) lookup(p, root);
    const selected = prune(root, this.included, this.excluded);
    // All documents without anything would have one digest.
    if (selected === undefined) throw new DigestError({ kind: "MISSING", pointer: "" });
    return selected;
  }
}

/** The names that a pointer leads through. */
function splitPointer(text: string, errors: string[]): string[] {
  if (!text.startsWith("/") || !wellFormed(text)) {
    errors.push(`pointer ${quote(text)}: must start with / and be UTF-8; leave Include empty for the whole document`);
    return [];
  }
  const names = text.slice(1).split("/");
  if (names.some((name) => name.replace(/~[01]/g, "").includes("~"))) {
    errors.push(`pointer ${quote(text)}: ~ must be followed by 0 or 1`);
  }
  return names.map((name) => name.replace(/~[01]/g, (escape) => (escape === "~1" ? "/" : "~")));
}

/** Whether what `q` points to is `p`'s, or within it. */
function covers(p: Pointer, q: Pointer): boolean {
  return p.names.length <= q.names.length && p.names.every((name, i) => name === q.names[i]);
}

function overlaps(pointers: readonly Pointer[]): string[] {
  const errors: string[] = [];
  pointers.forEach((p, i) => {
    pointers.forEach((q, j) => {
      if (i !== j && covers(p, q) && (i < j || !covers(q, p))) {
        errors.push(`pointer ${quote(q.text)}: already covered by ${quote(p.text)}`);
      }
    });
  });
  return errors;
}

function contradictions(include: readonly Pointer[], exclude: readonly Pointer[]): string[] {
  const errors: string[] = [];
  for (const e of exclude) {
    for (const p of include) {
      if (covers(e, p)) errors.push(`pointer ${quote(p.text)}: included, but excluded by ${quote(e.text)}`);
    }
    if (include.length > 0 && !include.some((p) => covers(p, e))) {
      errors.push(`pointer ${quote(e.text)}: excluded, but not inside an included value`);
    }
  }
  return errors;
}

function buildTrie(pointers: readonly Pointer[]): Trie | undefined {
  if (pointers.length === 0) return undefined;
  const root: Trie = { end: false, next: new Map() };
  for (const p of pointers) {
    let at = root;
    for (const name of p.names) {
      const next: Trie = at.next.get(name) ?? { end: false, next: new Map() };
      at.next.set(name, next);
      at = next;
    }
    at.end = true;
  }
  return root;
}

/** Whether there is anything where the pointer leads. */
function lookup(p: Pointer, root: Node): boolean {
  let at: Node | undefined = root;
  for (const name of p.names) {
    if (isArray(at)) throw new DigestError({ kind: "INTO_ARRAY", pointer: p.text });
    at = isObject(at) ? at.get(name) : undefined;
    if (at === undefined) return false;
  }
  return true;
}

/**
 * What of a node is included and not excluded; undefined when that is nothing. An object
 * that is only on the way stays for what is within it.
 */
function prune(node: Node, included: Trie | undefined, excluded: Trie | undefined): Node | undefined {
  const all = included === undefined || included.end;
  if (all && excluded === undefined) return node;
  if (!isObject(node)) return all ? node : undefined;
  const pruned = new Map<string, Node>();
  for (const [name, value] of node) {
    const out = excluded?.next.get(name);
    const on = all ? undefined : included.next.get(name);
    if (out?.end === true || (!all && on === undefined)) continue;
    const kept = prune(value, on, out);
    if (kept !== undefined) pruned.set(name, kept);
  }
  return all || pruned.size > 0 ? pruned : undefined;
}
