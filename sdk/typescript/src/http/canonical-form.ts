/**
 * Canonicalizes URL-encoded and multipart form bodies, so that a retry gets the same digest even if its field order or
 * multipart boundary differs. Digests are stored, so this format must not change, and Go's idemhttp must produce the
 * same bytes; sdk/vectors/README.md defines it. Every string here holds one byte per character.
 */

import { latin1, latin1Text } from "./bytes.js";
import { unescape } from "./form-encoding.js";
import type { RequestView } from "./key.js";
import { type Content, queryOf, schemeForm } from "./fingerprint.js";

/** Bounds the memory that a form of tiny fields can take. */
const fieldsMax = 10_000;

/** A form field. `content` is its canonical text, including the name. `name` is only the sort key. */
interface Field {
  readonly name: string;
  readonly content: string;
}

/** Returns the canonical bytes of the query string and form body, or undefined if the body is not a well-formed form. */
export function relaxedForm(view: RequestView, body: Uint8Array): Content | undefined {
  if (view.lines("Content-Encoding")[0]) return undefined;
  const contentType = view.lines("Content-Type")[0] ?? "";
  const mediaType = mediaTypeOf(contentType);
  let fields: Field[] = [];
  if (mediaType === "application/x-www-form-urlencoded") fields = sorted(urlencodedFields(latin1Text(body)));
  else if (mediaType.startsWith("multipart/")) fields = multipartFields(contentType, latin1Text(body));
  if (mediaType === "multipart/form-data") fields = sorted(fields);
  if (fields.length === 0) return undefined;
  return [schemeForm, latin1(withLengths([latin1Text(queryOf(view)), mediaType, ...fields.map((field) => field.content)]))];
}

export function mediaTypeOf(contentType: string): string {
  return contentType.replace(/;.*/s, "").trim().toLowerCase();
}

function withLengths(parts: readonly string[]): string {
  return parts.map((part) => `${String(part.length)}:${part}`).join("");
}

/**
 * Sorts fields by name, ignoring everything from "[]" on. Fields of one list, such as `items[][sku]` and
 * `items[][qty]`, thus keep their order. Rails and PHP read such fields by position, so another order means another
 * request.
 */
function sorted(fields: readonly Field[]): Field[] {
  const keyed = fields.map(({ name, content }) => ({ name: name.split("[]", 1)[0] ?? "", content }));
  return keyed.sort((a, b) => Number(a.name > b.name) - Number(a.name < b.name));
}

function urlencodedFields(body: string): Field[] {
  // Give up on a body that looks like JSON or XML, which curl sends with a form's content type by default. Also give up
  // if parsers could disagree about the fields: for example, only some treat ";" as a separator.
  if (/[{"<;]|%(?![0-9A-Fa-f]{2})/.test(body)) return [];
  const pairs = body.split("&", fieldsMax + 1);
  if (pairs.length > fieldsMax) return [];
  return pairs.filter((pair) => pair !== "").map((pair) => {
    const at = pair.indexOf("=");
    const parts = (at < 0 ? [pair] : [pair.slice(0, at), pair.slice(at + 1)]).map(unescape);
    return { name: parts[0] ?? "", content: withLengths(parts) };
  });
}

export function multipartFields(contentType: string, body: string): Field[] {
  const [, quoted, bare] = /;[ \t]*[bB]oundary=(?:"([ !#-~]+)"|([!#-:<-~]+))/.exec(contentType) ?? [];
  const boundary = quoted ?? bare;
  if (boundary === undefined) return [];
  const [preamble = "", ...parts] = `\r\n${body}`.split(`\r\n--${boundary}`, fieldsMax + 3);
  const end = parts.pop() ?? "";
  if (parts.length > fieldsMax || /[^\r\n]/.test(preamble) || !/^--[\r\n]*$/.test(end)) return [];
  if (!parts.every((part) => part.startsWith("\r\n"))) return [];
  return parts.map((content) => ({
    name: /;[ \t]*name="?([^";\r\n]*)/.exec(content.split("\r\n\r\n", 1)[0] ?? "")?.[1] ?? "",
    content,
  }));
}
