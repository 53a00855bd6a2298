/** Evaluates the cases of sdk/vectors, and formats the results as the Go program in sdk/vectors/run does. */

import { Buffer } from "node:buffer";
import * as digest from "../../src/digest/index.js";
import {
  allDigits, bytesOf, digestFile, documentOf, doubleOf, hexOf, keysFile, messagesFile, numbersFile, selectionOf,
} from "../digest/cases.js";

/** A generated document that is not in a vector file. */
export interface ExtraDocument extends digest.Selection {
  readonly name: string;
  readonly input_base64: string;
}

type Line = Readonly<Record<string, unknown>>;

/** Returns the sorted result lines for the vector files and for `more`. */
export async function linesOf(more: readonly ExtraDocument[]): Promise<string[]> {
  const lines = await Promise.all([
    ...digestFile.cases.map(ofDocument).map((l) => inList("digest.json", "cases", l)),
    ...digestFile.schemes.map(ofScheme).map((l) => inList("digest.json", "schemes", l)),
    ...digestFile.raw.map(ofRaw).map((l) => inList("digest.json", "raw", l)),
    ...numbersFile.cases.map((c) => ofNumber(c.ieee754)).map((l) => inList("numbers.json", "cases", l)),
    ...keysFile.cases.map((c) => inList("keys.json", "cases", { name: c.parts.join(" "), key: digest.key(...c.parts) })),
    ...messagesFile.documents.map(ofDocument).map((l) => inList("messages.json", "documents", l)),
    ...messagesFile.schemes.map(ofScheme).map((l) => inList("messages.json", "schemes", l)),
    ...more.map(ofDocument).map((l) => inList("more", "cases", l)),
  ]);
  return lines.map((l) => digest.canonical(JSON.stringify(l))).sort((a, b) => Buffer.compare(Buffer.from(a), Buffer.from(b)));
}

async function inList(file: string, list: string, line: Line | Promise<Line>): Promise<Line> {
  return { ...(await line), file, list };
}

async function ofDocument(
  c: digest.Selection & { readonly name: string; readonly input?: string; readonly input_base64?: string },
): Promise<Line> {
  try {
    const scheme = digest.createScheme({ schema: "test", version: 1, ...selectionOf(c) });
    const canonical = scheme.canonical(documentOf(c));
    const sum = await scheme.json(documentOf(c));
    return { name: c.name, canonical, scheme: sum.scheme, sha256: hexOf(sum.value) };
  } catch (error) {
    return { name: c.name, ...errorLine(error) };
  }
}

function ofScheme(c: digest.SchemeConfig & { readonly name: string }): Line {
  try {
    const scheme = digest.createScheme({ schema: c.schema, version: c.version, ...selectionOf(c) });
    return { name: c.name, scheme: scheme.name };
  } catch (error) {
    return { name: c.name, ...errorLine(error) };
  }
}

async function ofRaw(c: { readonly name: string; readonly input_base64: string }): Promise<Line> {
  const d = await digest.raw(bytesOf(c.input_base64));
  return { name: c.name, scheme: d.scheme, sha256: hexOf(d.value) };
}

async function ofNumber(bits: string): Promise<Line> {
  const f = doubleOf(bits);
  if (Number.isFinite(f)) {
    const few = await ofDocument({ name: "", input: f.toExponential() });
    return { name: bits, few, all: await ofDocument({ name: "", input: allDigits(f) }) };
  }
  const error: unknown = await digest.value("test", 1, f).catch((e: unknown) => e);
  return { name: bits, error: error instanceof digest.DigestError ? error.kind : String(error) };
}

function errorLine(error: unknown): Line {
  if (error instanceof digest.DigestError) {
    const { message, kind, pointer, offset = -1 } = error;
    return { message, error: kind, pointer, offset };
  }
  if (error instanceof TypeError) return { message: error.message };
  throw error;
}
