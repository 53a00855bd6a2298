/** Compares breaks of the released API with the entries of deploy/release/breaks. */

const prefix = "typescript: ";

/** Returns the lines that the list lacks, and its lines that match no break. */
export function differencesFromList(list: string, breaks: readonly string[]): Record<"unlisted" | "stale", string[]> {
  const listed = list.split("\n").map((line) => line.trim()).filter((line) => line.startsWith(prefix));
  const found = breaks.map((what) => prefix + what.trim().replace(/\s+/g, " "));
  return { unlisted: found.filter((line) => !listed.includes(line)), stale: listed.filter((line) => !found.includes(line)) };
}
