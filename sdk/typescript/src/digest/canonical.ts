import { DigestError, pointerTo } from "./error.js";
import { isArray, isObject, type Node } from "./json-tree.js";

/** Writes canonical JSON (RFC 8785), which formats strings and numbers and sorts names as JavaScript does. */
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
  if (lossless || (node.parsed && !/[.eE]/.test(node.number))) return node.number;
  throw new DigestError({ kind: written.kind, pointer: pointerTo(path) });
}

function writeChild(value: Node, step: string | number, path: (string | number)[], lossless: boolean): string {
  path.push(step);
  const text = write(value, path, lossless);
  path.pop();
  return text;
}

function byName([a]: readonly [string, Node], [b]: readonly [string, Node]): number {
  return a < b ? -1 : 1; // names are unique
}

type Written = { readonly kind: ""; readonly text: string } | { readonly kind: "INTEGER" | "RANGE" };

/** Formats a number as ECMAScript does, or returns the kind of error that rejects it. */
function canonicalNumber(text: string): Written {
  const value = Number(text);
  const unsafe = Math.abs(value) > Number.MAX_SAFE_INTEGER;
  if (unsafe && !/[.eE]/.test(text)) return { kind: "INTEGER" }; // includes overflow to Infinity
  if (!Number.isFinite(value) || (value === 0 && /^[^eE]*[1-9]/.test(text))) return { kind: "RANGE" };
  const written = String(value); // -0 becomes "0"
  // Also reject a number such as 1e20, whose canonical form is an unsafe integer. After rounding, it could equal a
  // different integer that another document writes in digits.
  return unsafe && !/[.e]/.test(written) ? { kind: "INTEGER" } : { kind: "", text: written };
}
