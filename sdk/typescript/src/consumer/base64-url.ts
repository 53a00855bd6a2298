/** Unpadded URL-safe Base64, in which a parked copy carries results. */

import { base64Decode } from "../encoding/text.js";

export function base64UrlEncode(bytes: Uint8Array): string {
  const binary = Array.from(bytes, (byte) => String.fromCharCode(byte)).join("");
  return btoa(binary).replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
}

/** Returns undefined if the text is invalid. */
export function base64UrlDecode(text: string): Uint8Array | undefined {
  if (!/^[\w-]*$/.test(text) || text.length % 4 === 1) return undefined;
  return base64Decode(text.replaceAll("-", "+").replaceAll("_", "/"));
}
