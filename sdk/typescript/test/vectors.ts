/** Loads the shared cases in sdk/vectors. An unknown list or field is an error, so that no case passes unchecked. */

import { readFileSync } from "node:fs";

interface Kinds {
  string: string;
  number: number;
  boolean: boolean;
  strings: readonly string[];
  numbers: readonly number[];
  /** The test must check their fields. */
  objects: readonly object[];
}

type Kind = keyof Kinds;

/** The fields of a case and their kinds. "?" marks an optional field. */
export type Shape = Readonly<Record<string, Kind | `${Kind}?`>>;

/** The type of a case that has the shape `S`. */
export type CaseOf<S extends Shape> = {
  readonly [F in keyof S as S[F] extends Kind ? F : never]: S[F] extends Kind ? Kinds[S[F]] : never;
} & {
  readonly [F in keyof S as S[F] extends Kind ? never : F]?: S[F] extends `${infer K extends Kind}?` ? Kinds[K] : never;
};

/** The format of the files that these tests read. */
const format = 1;

/** Where the files are. */
export const vectorsFolder = new URL("../../vectors/", import.meta.url);

/**
 * Loads a file's lists of cases. It throws on an unknown format, on a missing, empty or unexpected list, and on a field that
 * is not in the shape.
 */
export function loadVectors<const L extends Readonly<Record<string, Shape>>>(
  file: string,
  lists: L,
): { readonly [K in keyof L]: readonly CaseOf<L[K]>[] } {
  const content: unknown = JSON.parse(readFileSync(new URL(file, vectorsFolder), "utf8"));
  if (!isRecord(content) || content["format"] !== format) throw new Error(`${file}: not of format ${String(format)}`);
  const unknown = Object.keys(content).filter((name) => name !== "format" && !(name in lists));
  if (unknown.length > 0) throw new Error(`${file}: no test runs ${unknown.join(", ")}`);
  for (const [name, shape] of Object.entries(lists)) {
    const cases = content[name];
    if (!Array.isArray(cases) || cases.length === 0) throw new Error(`${file}: ${name} has no cases`);
    cases.forEach((c: unknown, i) => {
      check(c, shape, `${file}: ${name}[${String(i)}]`);
    });
  }
  // check() has validated every case against its shape.
  return content as { readonly [K in keyof L]: readonly CaseOf<L[K]>[] };
}

function check(c: unknown, shape: Shape, where: string): void {
  if (!isRecord(c)) throw new Error(`${where}: not an object`);
  for (const field of Object.keys(c)) {
    if (!(field in shape)) throw new Error(`${where}: unknown field ${field}`);
  }
  for (const [field, kind] of Object.entries(shape)) {
    const value = c[field];
    if (value === undefined && kind.endsWith("?")) continue;
    if (!isKind(value, kind.replace("?", ""))) throw new Error(`${where}: ${field} is not ${kind}`);
  }
}

function isKind(value: unknown, kind: string): boolean {
  const of = kind.replace(/s$/, "");
  return of === kind ? typeof value === kind : Array.isArray(value) && value.every((v) => typeof v === of);
}

function isRecord(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}
