import { wellFormed } from "../encoding/text.js";
import { DigestError, type DigestErrorKind, pointerTo } from "./error.js";
import { depthMax, type Node } from "./json-tree.js";

/** Converts a value as `JSON.stringify` would, but rejects anything that it would silently change or omit. */
export function fromValue(value: unknown): Node {
  return read(value, "", []);
}

function read(value: unknown, key: string, path: (string | number)[]): Node {
  switch (typeof value) {
    case "string":
      return checkString(value, path);
    case "boolean":
      return value;
    case "number":
      if (!Number.isFinite(value)) throw errorAt("UNENCODABLE", path);
      return { number: String(value) };
    case "bigint":
      return { number: String(value) };
    case "object":
      return value === null ? null : readObject(value, key, path);
    default: // undefined, functions and symbols
      throw errorAt("UNENCODABLE", path);
  }
}

function readObject(value: object, key: string, path: (string | number)[]): Node {
  // Reject bytes even if they have `toJSON`, as a Buffer does. Callers should pass encoded JSON to `Scheme.json`
  // instead, and other bytes have no single JSON form.
  if (ArrayBuffer.isView(value) || isInvalidDate(value)) throw errorAt("UNENCODABLE", path);
  if (hasToJSON(value)) return readDocument(callToJSON(value, key, path), path);
  return readDocument(value, path);
}

/** Converts an array, a plain object or the result of `toJSON`. */
function readDocument(value: unknown, path: (string | number)[]): Node {
  if (typeof value !== "object" || value === null) return read(value, "", path);
  if (!Array.isArray(value) && !isPlain(value)) throw errorAt("UNENCODABLE", path);
  if (path.length >= depthMax) throw errorAt("DEPTH", path); // also stops at a circular reference
  if (Array.isArray(value)) {
    return Array.from(value, (item: unknown, i) => readChild(item, i, path)); // a hole is rejected as undefined
  }
  const members = new Map<string, Node>();
  for (const [name, member] of Object.entries(value)) {
    members.set(checkString(name, path), readChild(member, name, path));
  }
  return members;
}

function readChild(value: unknown, step: string | number, path: (string | number)[]): Node {
  path.push(step);
  const node = read(value, String(step), path);
  path.pop();
  return node;
}

function errorAt(kind: DigestErrorKind, path: readonly (string | number)[], cause?: unknown): DigestError {
  return new DigestError({ kind, pointer: pointerTo(path), cause });
}

function checkString(text: string, path: readonly (string | number)[]): string {
  if (!wellFormed(text)) throw errorAt("SURROGATE", path);
  return text;
}

/** `toJSON` returns null for every invalid date, so they would all share a digest. */
function isInvalidDate(value: object): boolean {
  return value instanceof Date && Number.isNaN(value.getTime());
}

interface HasToJSON {
  toJSON(key: string): unknown;
}

function hasToJSON(value: object): value is HasToJSON {
  return "toJSON" in value && typeof value.toJSON === "function";
}

function callToJSON(value: HasToJSON, key: string, path: readonly (string | number)[]): unknown {
  try {
    return value.toJSON(key);
  } catch (cause) {
    throw errorAt("UNENCODABLE", path, cause);
  }
}

/**
 * Whether `value` is a plain object from any realm. `JSON.stringify` loses the contents of a Map, a Set or private
 * fields, so class instances must define `toJSON`.
 */
function isPlain(value: object): boolean {
  const prototype: unknown = Object.getPrototypeOf(value);
  return prototype === null || Object.getPrototypeOf(prototype) === null;
}
