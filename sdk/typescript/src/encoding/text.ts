/** Texts and bodies on their way to the wire. */

const encoder = new TextEncoder();

/** A text as UTF-8; lone surrogates, which have none, become U+FFFD: see `wellFormed`. */
export function utf8(text: string): Uint8Array<ArrayBuffer> {
  return encoder.encode(text);
}

/** Bytes of base64, with its padding or without. Throws for what is none. */
export function base64Decode(text: string): Uint8Array {
  return Uint8Array.from(atob(text), (c) => c.charCodeAt(0));
}

/** Encodes bytes as lower-case hexadecimal. */
export function hex(bytes: Uint8Array): string {
  return Array.from(bytes, (b) => b.toString(16).padStart(2, "0")).join("");
}

/** The text's length as UTF-8; of a short one estimated from above, at three bytes for a unit. */
export function utf8LengthBound(text: string): number {
  return text.length < 1024 ? 3 * text.length : utf8(text).length;
}

/** The text has a UTF-8 form: no half of a surrogate pair stands alone. */
export function wellFormed(text: string): boolean {
  // What is the platform's own looks at no text that has one byte for each unit.
  const { isWellFormed } = text as { isWellFormed?: () => boolean }; // newer than the language that is compiled for
  return isWellFormed?.call(text) ?? !/\p{Surrogate}/u.test(text);
}

/** Decodes a stored body as UTF-8. Throws a TypeError if it is not valid UTF-8. */
export function textOf(stored: { readonly body: Uint8Array }): string {
  return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(stored.body);
}

/** A duration as Go writes it: "1.5s", "1m30s". */
export function durationText(ms: number): string {
  if (ms < 1000) return `${String(ms)}ms`;
  const hours = Math.floor(ms / 3_600_000);
  const minutes = Math.floor(ms / 60_000) % 60;
  const seconds = (ms % 60_000) / 1000;
  const large = hours > 0 ? `${String(hours)}h${String(minutes)}m` : minutes > 0 ? `${String(minutes)}m` : "";
  return `${large}${String(seconds)}s`;
}

/** What an error, or whatever else was thrown, says. */
export function messageOf(error: unknown): string {
  try {
    return String(error instanceof Error ? error.message : error);
  } catch {
    return "an unprintable value"; // such as an object without a prototype
  }
}

/**
 * Whether these are bytes: a Uint8Array of whichever realm, or of a class of it. Arrays of
 * larger elements are none, which copying would cut to their low bytes.
 */
export function isBytes(value: unknown): value is Uint8Array {
  return ArrayBuffer.isView(value) && Object.prototype.toString.call(value) === "[object Uint8Array]";
}
