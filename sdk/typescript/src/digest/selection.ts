import { wellFormed } from "../encoding/text.js";
import { DigestError, quote } from "./error.js";
import { isArray, isObject, type Node } from "./json-tree.js";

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

interface Pointer {
  readonly text: string;
  readonly names: readonly string[];
  readonly optional: boolean;
}

/** Indexes pointers by their member names. `end` marks a node at which a pointer ends. */
interface Trie {
  end: boolean;
  readonly next: Map<string, Trie>;
}

/** Extracts the parts of a document that a digest covers. */
export class Selector {
  private constructor(
    private readonly include: readonly Pointer[],
    private readonly exclude: readonly Pointer[],
    private readonly included = buildTrie(include), // undefined includes the whole document
    private readonly excluded = buildTrie(exclude),
  ) {}

  /** Parses a selection, and appends any validation messages to `errors`. */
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

  apply(root: Node): Node {
    for (const p of this.include) {
      if (!lookup(p, root) && !p.optional) throw new DigestError({ kind: "MISSING", pointer: p.text });
    }
    for (const p of this.exclude) lookup(p, root);
    const selected = prune(root, this.included, this.excluded);
    // Reject a document that has none of the selected values, because all such documents would share a digest.
    if (selected === undefined) throw new DigestError({ kind: "MISSING", pointer: "" });
    return selected;
  }
}

/** Returns the unescaped member names of a JSON pointer. */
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

/** Whether `p` equals `q` or is an ancestor of `q`. */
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

/** Whether the document has a value at `p`. */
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
 * Returns the part of a node that is included and not excluded, or undefined if there is none. An enclosing object is
 * kept only if it contains an included value.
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
