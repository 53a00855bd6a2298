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
interface Branch {
  end: boolean;
  readonly next: Map<string, Branch>;
}

/** A selection that was checked. */
export class Choice {
  private constructor(
    private readonly include: readonly Pointer[],
    private readonly exclude: readonly Pointer[],
    private readonly included: Branch | undefined = branches(include), // undefined: everything
    private readonly excluded: Branch | undefined = branches(exclude), // undefined: nothing
  ) {}

  /** Reads a selection; what is wrong with it is added to `faults`. */
  static of(s: Selection, faults: string[]): Choice {
    const [include = [], optional = [], exclude = []] = [s.include, s.optional, s.exclude];
    if (include.length + optional.length + exclude.length > pointersMax) {
      faults.push(`a scheme must have at most ${String(pointersMax)} pointers in total`);
      return new Choice([], []);
    }
    const unreadable: string[] = [];
    const read = (texts: readonly string[], optional: boolean): Pointer[] =>
      texts.map((text) => ({ text, names: splitPointer(text, unreadable), optional }));
    const pointers = [...read(include, false), ...read(optional, true)];
    const excluded = read(exclude, false);
    if (unreadable.length === 0) {
      unreadable.push(...overlaps(pointers), ...overlaps(excluded), ...contradictions(pointers, excluded));
    }
    faults.push(...unreadable);
    return new Choice(pointers, excluded);
  }

  /** The part of the document that counts. */
  from(root: Node): Node {
    for (const p of this.include) {
      if (!lookup(p, root) && !p.optional) throw new DigestError({ kind: "MISSING", pointer: p.text });
    }
    for (const p of this.exclude) lookup(p, root);
    const chosen = prune(root, this.included, this.excluded);
    // All documents without anything would have one digest.
    if (chosen === undefined) throw new DigestError({ kind: "MISSING", pointer: "" });
    return chosen;
  }
}

/** The names that a pointer leads through. */
function splitPointer(text: string, faults: string[]): string[] {
  if (!text.startsWith("/") || !wellFormed(text)) {
    faults.push(`pointer ${quote(text)}: must start with / and be UTF-8; leave Include empty for the whole document`);
    return [];
  }
  const names = text.slice(1).split("/");
  if (names.some((name) => name.replace(/~[01]/g, "").includes("~"))) {
    faults.push(`pointer ${quote(text)}: ~ must be followed by 0 or 1`);
  }
  return names.map((name) => name.replace(/~[01]/g, (escape) => (escape === "~1" ? "/" : "~")));
}

/** Whether what `q` points to is `p`'s, or within it. */
function covers(p: Pointer, q: Pointer): boolean {
  return p.names.length <= q.names.length && p.names.every((name, i) => name === q.names[i]);
}

function overlaps(pointers: readonly Pointer[]): string[] {
  const faults: string[] = [];
  pointers.forEach((p, i) => {
    pointers.forEach((q, j) => {
      if (i !== j && covers(p, q) && (i < j || !covers(q, p))) {
        faults.push(`pointer ${quote(q.text)}: already covered by ${quote(p.text)}`);
      }
    });
  });
  return faults;
}

function contradictions(include: readonly Pointer[], exclude: readonly Pointer[]): string[] {
  const faults: string[] = [];
  for (const e of exclude) {
    for (const p of include) {
      if (covers(e, p)) faults.push(`pointer ${quote(p.text)}: included, but excluded by ${quote(e.text)}`);
    }
    if (include.length > 0 && !include.some((p) => covers(p, e))) {
      faults.push(`pointer ${quote(e.text)}: excluded, but not inside an included value`);
    }
  }
  return faults;
}

function branches(pointers: readonly Pointer[]): Branch | undefined {
  if (pointers.length === 0) return undefined;
  const root: Branch = { end: false, next: new Map() };
  for (const p of pointers) {
    let at = root;
    for (const name of p.names) {
      const next: Branch = at.next.get(name) ?? { end: false, next: new Map() };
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
function prune(node: Node, included: Branch | undefined, excluded: Branch | undefined): Node | undefined {
  const all = included === undefined || included.end;
  if (all && excluded === undefined) return node;
  if (!isObject(node)) return all ? node : undefined;
  const left = new Map<string, Node>();
  for (const [name, value] of node) {
    const out = excluded?.next.get(name);
    const on = all ? undefined : included.next.get(name);
    if (out?.end === true || (!all && on === undefined)) continue;
    const kept = prune(value, on, out);
    if (kept !== undefined) left.set(name, kept);
  }
  return all || left.size > 0 ? left : undefined;
}
