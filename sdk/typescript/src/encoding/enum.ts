/**
 * The word for a number of a generated enum; undefined for the one that says nothing, and
 * for those that only a newer server knows.
 */
export function enumName<E extends object>(values: E, n: number): Exclude<keyof E, "UNSPECIFIED"> | undefined {
  const name = (values as Readonly<Record<number, keyof E | "UNSPECIFIED">>)[n]; // enums name their numbers so
  return name === "UNSPECIFIED" ? undefined : (name as Exclude<keyof E, "UNSPECIFIED"> | undefined);
}
