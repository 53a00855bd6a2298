/** Loads the shared digest vectors, and decodes the fields of a case. */

import { Buffer } from "node:buffer";
import type { Selection } from "../../src/digest/index.js";
import { loadVectors } from "../vectors.js";

const selection = { include: "strings?", optional: "strings?", exclude: "strings?" } as const;

export const digestFile = loadVectors("digest.json", {
  cases: {
    ...selection, name: "string", input: "string?", input_base64: "string?",
    canonical: "string?", sha256: "string?", error: "string?", pointer: "string?",
  },
  schemes: { ...selection, name: "string", schema: "string", version: "number", scheme: "string?", refused: "boolean?" },
  raw: { name: "string", input_base64: "string", scheme: "string", sha256: "string" },
});

export const numbersFile = loadVectors("numbers.json", {
  cases: { ieee754: "string", text: "string?", error: "string?" },
});

export const keysFile = loadVectors("keys.json", { cases: { parts: "strings", key: "string" } });

export const messagesFile = loadVectors("messages.json", {
  documents: { ...selection, name: "string", input: "string?", input_base64: "string?", message: "string" },
  schemes: { ...selection, name: "string", schema: "string", version: "number", message: "string" },
});

/** The document of a case: its bytes, or its text. */
export function documentOf(c: { readonly input?: string; readonly input_base64?: string }): Uint8Array | string {
  if (c.input_base64 !== undefined) return bytesOf(c.input_base64);
  if (c.input !== undefined) return c.input;
  throw new Error("the case has neither input nor input_base64");
}

export function bytesOf(base64: string): Uint8Array {
  return new Uint8Array(Buffer.from(base64, "base64"));
}

/** The selection of a case, without its other fields. */
export function selectionOf(c: Selection): Selection {
  return { include: c.include ?? [], optional: c.optional ?? [], exclude: c.exclude ?? [] };
}

export function hexOf(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString("hex");
}

/** Decodes a double from its IEEE 754 bits in hexadecimal. */
export function doubleOf(bits: string): number {
  return new DataView(Uint8Array.from(Buffer.from(bits, "hex")).buffer).getFloat64(0);
}

/** Returns the exact decimal expansion of a finite double, with an exponent. */
export function allDigits(f: number): string {
  const view = new DataView(new ArrayBuffer(8));
  view.setFloat64(0, Math.abs(f));
  const bits = view.getBigUint64(0);
  const normal = bits >> 52n !== 0n;
  const exponent = (normal ? Number(bits >> 52n) : 1) - 1075;
  const mantissa = (bits & (2n ** 52n - 1n)) | (normal ? 2n ** 52n : 0n);
  const whole = exponent >= 0 ? mantissa << BigInt(exponent) : mantissa * 5n ** BigInt(-exponent);
  return `${f < 0 ? "-" : ""}${String(whole)}e${String(Math.min(exponent, 0))}`;
}
