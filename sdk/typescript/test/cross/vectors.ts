import { expect, test } from "vitest";
import { document, pointer } from "../digest/documents.js";
import fc from "../fast-check.js";
import { seed } from "../seed.js";
import { soak } from "../soak.js";
import { runGo } from "./go.js";
import { linesOf, type MoreDocument } from "./lines.js";

const count = soak(300, 5000);

/** Documents at random, some with a selection, which may be one that is refused. */
function documents(): MoreDocument[] {
  const some = fc.array(pointer, { maxLength: 2 });
  const pointers = fc.oneof({ weight: 3, arbitrary: fc.constant([]) }, { weight: 1, arbitrary: some });
  const arbitrary = fc.record({ bytes: document, include: pointers, optional: pointers, exclude: pointers });
  return fc.sample(arbitrary, { numRuns: count }).map(({ bytes, ...selection }, i) => ({
    name: `seed ${String(seed)}, ${String(i)}`,
    input_base64: bytes.toString("base64"),
    ...selection,
  }));
}

test("Go and TypeScript say the same of every document, byte for byte", async () => {
  const more = documents();
  const [go, ours] = await Promise.all([
    runGo("run", ["sdk/vectors"], JSON.stringify({ cases: more })),
    linesOf(more),
  ]);
  const theirs = go.trimEnd().split("\n");
  expect(ours.length).toBeGreaterThan(count + 200);
  // The first few that differ, side by side; then all, which holds the order too.
  const few = (lines: string[], others: string[]): string[] => lines.filter((l) => !others.includes(l)).slice(0, 3);
  expect(few(ours, theirs)).toEqual(few(theirs, ours));
  expect(ours.join("\n") + "\n" === go).toBe(true);
  // Each half of the random ones has to be worth comparing.
  const taken = ours.filter((line) => line.includes('"file":"more"') && line.includes('"sha256"')).length;
  expect(taken).toBeGreaterThan(count / 4);
  expect(taken).toBeLessThan((count * 7) / 8);
});
