/** Returns the name of a generated enum's value, or undefined for UNSPECIFIED and unknown values. */
export function enumName<E extends object>(values: E, n: number): Exclude<keyof E, "UNSPECIFIED"> | undefined {
  const name = (values as Readonly<Record<number, keyof E | "UNSPECIFIED">>)[n]; // enums have a reverse mapping
  return name === "UNSPECIFIED" ? undefined : (name as Exclude<keyof E, "UNSPECIFIED"> | undefined);
}
