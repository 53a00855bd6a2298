/** The server's limits on names, event IDs and event times. */

import { utf8, utf8LengthBound, wellFormed } from "../encoding/text.js";

// The limits, as error messages state them.
export const nameLimit = "1-128 characters of [A-Za-z0-9._/-]";
export const eventIdLimit = "1-512 bytes of UTF-8 without NUL";

/** The clock error allowed for the producer of an event. */
export const eventTimeSkewMaxMs = 300_000;

/** Whether `name` is a valid consumer or tenant name. */
export function isName(name: string): boolean {
  return typeof name === "string" && /^[A-Za-z0-9._/-]{1,128}$/.test(name);
}

/** Whether `text` encodes as UTF-8 without NUL, which every supported database can store. */
export function isText(text: string): boolean {
  return wellFormed(text) && !text.includes("\0");
}

export function isEventId(id: string): boolean {
  return id !== "" && isText(id) && (utf8LengthBound(id) <= 512 || utf8(id).length <= 512);
}
