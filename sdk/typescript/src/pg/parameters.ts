/** Encodes arrays as text. Every supported library passes text on unchanged, but each has its own rules for arrays. */

/** The literal of an array of text or numbers. */
export function textArray(values: readonly string[]): string {
  return `{${values.map((value) => `"${value.replace(/["\\]/g, "\\$&")}"`).join()}}`;
}

/** The literal of a BYTEA array, from its elements in hexadecimal. */
export function bytesArray(values: readonly (string | null)[]): string {
  return `{${values.map((value) => (value === null ? "NULL" : `\\\\x${value}`)).join()}}`;
}
