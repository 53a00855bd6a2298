/** Applies the server's limits to a claim's description. */

import type { Description } from "../api/event.js";
import { encoder } from "./text.js";

const decoder = new TextDecoder("utf-8", { ignoreBOM: true });
const bytesMax = 256;

/** Returns the description as the server stores it, or undefined if it is empty. It accepts values of any type. */
export function descriptionOf(operation: unknown, reference: unknown): Description | undefined {
  if (!operation && !reference) return undefined;
  return { operation: repair(operation), reference: repair(reference) };
}

/** Replaces lone surrogates, and cuts the text without splitting a character. */
function repair(value: unknown): string {
  if (typeof value !== "string" && typeof value !== "number" && typeof value !== "bigint") return "";
  const buffer = new Uint8Array(bytesMax);
  return decoder.decode(buffer.subarray(0, encoder.encodeInto(String(value), buffer).written));
}
