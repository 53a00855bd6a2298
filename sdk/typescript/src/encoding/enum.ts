/**
 * The word for a number of a generated enum; undefined for the one that says nothing, and
 * for those that only a newer server knows.
 */
export function wordOf<E extends object>(all: E, n: number): Exclude<keyof E, "UNSPECIFIED"> | undefined {
  const word = (all as Readonly<Record<number, keyof E | "UNSPECIFIED">>)[n]; // enums name their numbers so
  return word === "UNSPECIFIED" ? undefined : (word as Exclude<keyof E, "UNSPECIFIED"> | undefined);
}
