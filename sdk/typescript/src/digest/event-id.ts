import { utf8, wellFormed } from "../encoding/text.js";
import { DigestError } from "./error.js";

/**
 * Joins parts into a composite event ID. Each part is prefixed with its length in UTF-8 bytes and a colon, so
 * different lists of parts never produce the same ID. For example, "ab" and "c" produce "2:ab1:c". An event ID is
 * limited to 512 bytes, so hash a longer key yourself.
 *
 * @throws {@link DigestError} if a part has a lone surrogate, because UTF-8 encodes all of those as the same
 *   character. The error's pointer is the part's index.
 * @throws TypeError if a part is not a string. Otherwise all events that lack that part would share an ID.
 */
export function key(...parts: readonly string[]): string {
  let joined = "";
  parts.forEach((part, i) => {
    if (typeof part !== "string") throw new TypeError(`digest: key: part ${String(i)} must be a string`);
    if (!wellFormed(part)) throw new DigestError({ kind: "SURROGATE", pointer: `/${String(i)}` });
    joined += `${String(utf8(part).length)}:${part}`;
  });
  return joined;
}
