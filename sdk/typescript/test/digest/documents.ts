/** Generators of random JSON documents, both valid ones with unusual formatting and malformed ones. */

import { Buffer } from "node:buffer";
import fc from "../fast-check.js";

const names = ["a", "b", "ab", "a/b", "~", "", "é", "\u{1f600}", "\ufb33", "__proto__", "\u0000", '"', "0"];
const name = fc.constantFrom(...names);

/** A JSON pointer built from the member names that these documents use. */
export const pointer = fc
  .array(name, { minLength: 1, maxLength: 3 })
  .map((steps) => steps.map((s) => "/" + s.replaceAll("~", "~0").replaceAll("/", "~1")).join(""));

const space = fc.constantFrom("", "", "", " ", "\n", "\t \r");

const character = fc.oneof(
  { weight: 6, arbitrary: fc.constantFrom("a", "Z", "/", "é", "€", "\u{1f600}", "\ufffd", "\u2028", "\u007f") },
  { weight: 4, arbitrary: fc.constantFrom("\\n", "\\/", '\\"', "\\\\", "\\u0041", "\\u20aC", "\\ud83d\\ude00", "\\u0000") },
  { weight: 1, arbitrary: fc.constantFrom("\\ud800", "\\udc00x", "\\x", "\\u12", "\n", "\u0001", "\\ud83d\\n") },
);
const usual = { weight: 20, arbitrary: fc.constantFrom("b", "c") };
const string = fc.array(fc.oneof(usual, character), { maxLength: 6 }).map((parts) => `"${parts.join("")}"`);

const number = fc.oneof(
  fc.integer().map(String),
  fc.double({ noNaN: true, noDefaultInfinity: true }).map((f) => String(f).replace("e+", "E+")),
  fc.bigInt({ min: -(2n ** 53n) - 3n, max: -(2n ** 53n) + 3n }).map(String),
  fc.bigInt({ min: 2n ** 53n - 3n, max: 2n ** 53n + 3n }).map((n) => `${String(n)}.0`),
  fc.tuple(fc.bigInt({ min: 0n, max: 10n ** 40n }), fc.integer({ min: -360, max: 330 })).map(([m, e]) => `${String(m)}e${String(e)}`),
  fc.constantFrom("-0", "-0.0e5", "01", "1.", "-", "0.1e+", "1e400", "1e-400", "4.9e-324", "2e-324", "1E2"),
);

/** A member name as a JSON string, either plain or fully escaped. */
const encodedName = name.chain((n) => fc.constantFrom(JSON.stringify(n), `"${escaped(n)}"`));

function escaped(n: string): string {
  let out = "";
  for (let i = 0; i < n.length; i++) out += `\\u${n.charCodeAt(i).toString(16).padStart(4, "0")}`;
  return out;
}

const { value: jsonText } = fc.letrec<{ value: string; array: string; object: string }>((tie) => ({
  value: fc
    .tuple(
      space,
      fc.oneof({ maxDepth: 5 }, string, number, fc.constantFrom("true", "false", "null"), tie("object"), tie("array")),
      space,
    )
    .map((parts) => parts.join("")),
  array: fc.array(tie("value"), { maxLength: 4 }).map((values) => `[${values.join(",")}]`),
  object: fc
    .array(fc.tuple(encodedName, space, tie("value")), { maxLength: 5 })
    .map((members) => `{${members.map(([n, s, v]) => `${n}${s}:${v}`).join(",")}}`),
}));

/** A document with 1-3 bytes inserted or replaced. */
const corrupted = fc
  .tuple(jsonText, fc.array(fc.tuple(fc.nat(), fc.integer({ min: 0, max: 255 }), fc.nat(1)), { minLength: 1, maxLength: 3 }))
  .map(([text, changes]) => {
    const bytes = [...Buffer.from(text)];
    for (const [at, byte, removed] of changes) bytes.splice(at % (bytes.length + 1), removed, byte);
    return Buffer.from(bytes);
  });

/** The bytes of a document that may or may not be valid JSON. */
export const document = fc.oneof(
  { weight: 3, arbitrary: jsonText.map((text) => Buffer.from(text)) },
  { weight: 1, arbitrary: corrupted },
);
