/**
 * Computes digests: content fingerprints that distinguish a redelivery from a different event with the same ID.
 *
 * ```ts
 * import * as digest from "@warifu/client/digest";
 *
 * const orders = digest.createScheme({ schema: "order", version: 2, exclude: ["/sent_at"] });
 * const d = await orders.json(body); // { scheme: "jcs-sha256/order.v2", value: 32 bytes }
 * ```
 *
 * A scheme parses the document strictly, writes the selected parts as canonical JSON (RFC 8785) and hashes that with
 * SHA-256. Member order, white space, escapes and number formatting do not affect the digest. Array order and every
 * character of a string do.
 *
 * Ambiguous input is rejected, because two contents with the same digest would hide a mismatch. A
 * {@link DigestError} reports the problem and its location. The causes are invalid JSON, trailing data, duplicate
 * names, lone surrogates, invalid UTF-8 and nesting deeper than {@link depthMax}. In the selected parts, numbers
 * that overflow or underflow a double are also rejected, as are integers outside ±(2^53-1) that have a fraction or an
 * exponent, or come from a JavaScript value.
 *
 * An integer that a document writes in digits stays exact at any size, although RFC 8785 would round it. Other
 * numbers are rounded to the nearest double, so send amounts as integers or strings.
 * Pass the body exactly as you received it. `JSON.parse` silently rounds large integers and drops duplicate names.
 *
 * A scheme's name identifies its schema and selection. Increase `version` when you change the selection or the
 * meaning of a field. Warifu never compares digests of different schemes, so send both for one retention period
 * while you migrate. See {@link createSet}.
 *
 * Do not digest serialized protocol buffers or other encodings without a canonical form. The same message can
 * serialize to different bytes.
 *
 * Hashing uses WebCrypto, which browsers provide only on secure origins (HTTPS and localhost).
 *
 * @module
 */

export type { Digest } from "../api/event.js";
export { DigestError, type DigestErrorFacts, type DigestErrorKind } from "./error.js";
export { key } from "./event-id.js";
export { depthMax } from "./json-tree.js";
export {
  canonical,
  createScheme,
  createSet,
  json,
  raw,
  type Scheme,
  type SchemeConfig,
  schemeRaw,
  type SchemeSet,
  value,
} from "./scheme.js";
export type { Selection } from "./selection.js";
