/** Reads a key from a form. Go's idemhttp must find the same key; sdk/vectors/webhooks.json has the cases. */

import { latin1, latin1Text } from "./bytes.js";
import { mediaTypeOf, multipartFields } from "./canonical-form.js";
import { unescape } from "./form-encoding.js";
import { invalid, type KeyFound, type KeySource, missing, type RequestView, unmetRequirement } from "./key.js";

const multipart = "multipart/form-data";

/** Matches the start of JSON or XML, which curl labels as a form by default. */
const documentStart = /^(?:\xef\xbb\xbf)?[ \t\r\n]*[{[<]/;

/**
 * Reads the key from a field of a URL-encoded or multipart form body. The field must occur once, and hold 1-255 bytes
 * of UTF-8 without control characters. The query is not read.
 */
export function formKey(name: string): KeySource<unknown> {
  return {
    needsBody: true,
    header: "",
    faults: name ? [] : ["a form field needs a name"],
    extract: (view, _request, body) => {
      const [key, ...more] = formValues(contentTypeOf(view), latin1Text(body), name).map(decodeUtf8);
      if (key === undefined) return missing(`: the body has no ${name}`);
      const requirement = more.length > 0 ? "unique" : unmetRequirement(key, "");
      return requirement === "" ? { found: "KEY", key } : invalid(`: ${name} in the body must be ${requirement}`);
    },
  };
}

/**
 * Returns a field's values, with "" for one that cannot be read. Senders do not sign the content type, so any body
 * that is not multipart, JSON or XML counts as URL-encoded. The body and the values hold one byte per character.
 */
function formValues(contentType: string, body: string, name: string): string[] {
  if (documentStart.test(body)) return [];
  if (mediaTypeOf(contentType) === multipart) {
    const fields = multipartFields(contentType, body);
    if (fields.length === 0) return [""]; // the malformed body may have the field
    return fields.filter((field) => decodeUtf8(field.name) === name).map((field) => after(field.content, "\r\n\r\n"));
  }
  const pairs = body.split("&").filter((pair) => decodeUtf8(unescapeOrEmpty(pair.split("=", 1)[0] ?? "")) === name);
  return pairs.map((pair) => unescapeOrEmpty(after(pair, "=")));
}

/**
 * Whether a request has no ID, as opposed to a malformed one. A sender may post forms and JSON to one URL, so a JSON
 * pointer finds nothing in a form or an empty body.
 */
export function lacksId(key: KeyFound, view: RequestView, body: Uint8Array): boolean {
  if (!("unparsed" in key)) return key.found === "MISSING";
  const isForm = [multipart, "application/x-www-form-urlencoded"].includes(mediaTypeOf(contentTypeOf(view)));
  return body.length === 0 || (isForm && !documentStart.test(latin1Text(body)));
}

function contentTypeOf(view: RequestView): string {
  return view.lines("Content-Type")[0] ?? "";
}

function after(text: string, separator: string): string {
  return text.split(separator).slice(1).join(separator);
}

function unescapeOrEmpty(text: string): string {
  return /%(?![0-9A-Fa-f]{2})/.test(text) ? "" : unescape(text);
}

const decoder = /* @__PURE__ */ new TextDecoder("utf-8", { ignoreBOM: true });

function decodeUtf8(bytes: string): string {
  return decoder.decode(latin1(bytes));
}
