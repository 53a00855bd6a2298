import { DigestError, pointerTo } from "./error.js";
import { isArray, isObject, type Node } from "./node.js";

/**
 * Writes a document in the form of RFC 8785, which writes strings and numbers as
 * ECMAScript does, and sorts names by their UTF-16 code units, as it compares strings.
 */
export function canonicalText(root: Node, lossless = false): string {
  return write(root, [], lossless);
}

function write(node: Node, path: (string | number)[], lossless: boolean): string {
  if (node === null || typeof node === "boolean") return String(node);
  if (typeof node === "string") return JSON.stringify(node);
  if (isArray(node)) return `[${node.map((value, i) => writeChild(value, i, path, lossless)).join(",")}]`;
  if (isObject(node)) {
    const members: string[] = [];
    for (const [name, value] of [...node].sort(byName)) {
      members.push(`${JSON.stringify(name)}:${writeChild(value, name, path, lossless)}`);
    }
    return `{${members.join(",")}}`;
  }
  const written = canonicalNumber(node.number);
  if (written.kind === "") return written.text;
  if (lossless) return node.number;
  throw new DigestError({ kind: written.kind, pointer: pointerTo(path) });
}

function writeChild(value: Node, step: string | number, path: (string | number)[], lossless: boolean): string {
  path.push(step);
  const text = write(value, path, lossless);
  path.pop();
  return text;
}

function byName([a]: readonly [string, Node], [b]: readonly [string, Node]): number {
  return a < b ? -1 : 1; // no name is there twice
}

type Written = { readonly kind: ""; readonly text: string } | { readonly kind: "INTEGER" | "RANGE" };

/** Writes a number as ECMAScript does, or says why it has no digest. */
function canonicalNumber(text: string): Written {
  const value = Number(text);
  const unsafe = Math.abs(value) > Number.MAX_SAFE_INTEGER;
  if (unsafe && !/[.eE]/.test(text)) return { kind: "INTEGER" }; // infinite, when it overflows
  if (!Number.isFinite(value) || (value === 0 && /^[^eE]*[1-9]/.test(text))) return { kind: "RANGE" };
  const written = String(value); // of -0 it is 0
  // Written with a point or an exponent it is an integer all the same when its canonical
  // form is one: else that form would have no digest.
  return unsafe && !/[.e]/.test(written) ? { kind: "INTEGER" } : { kind: "", text: written };
}
