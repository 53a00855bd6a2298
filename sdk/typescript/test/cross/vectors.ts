import { expect, test } from "vitest";
import { document, pointer } from "../digest/documents.js";
import fc from "../fast-check.js";
import { seed } from "../seed.js";
import { soak } from "../soak.js";
import { runGo } from "./go.js";
import { linesOf, type ExtraDocument } from "./lines.js";

const count = soak(300, 5000);

/** Generates random documents. Some have a selection of pointers, which may be invalid. */
async function documents(): Promise<ExtraDocument[]> {
  const some = fc.array(pointer, { maxLength: 2 });
  const pointers = fc.oneof({ weight: 3, arbitrary: fc.constant([]) }, { weight: 1, arbitrary: some });
  const arbitrary = fc.record({ bytes: document, include: pointers, optional: pointers, exclude: pointers });
  return (await fc.sample(arbitrary, { numRuns: count })).map(({ bytes, ...selection }, i) => ({
    name: `seed ${String(seed)}, ${String(i)}`,
    input_base64: bytes.toString("base64"),
    ...selection,
  }));
}

test("Go and TypeScript produce identical digests and errors for the vectors and for random documents", async () => {
  const more = await documents();
  const [go, ours] = await Promise.all([
    runGo("run", ["sdk/vectors"], JSON.stringify({ cases: more })),
    linesOf(more),
  ]);
  const theirs = go.trimEnd().split("\n");
  // There is one line for each random document, and the vector files add more than 200.
  expect(ours.length).toBeGreaterThan(count + 200);
  // Show the first few differing lines. Then compare the whole output, which also checks the order.
  const firstMissing = (lines: string[], others: string[]): string[] => lines.filter((l) => !others.includes(l)).slice(0, 3);
  expect(firstMissing(ours, theirs)).toEqual(firstMissing(theirs, ours));
  expect(ours.join("\n") + "\n" === go).toBe(true);
  // The random documents must include enough accepted ones and enough rejected ones.
  const accepted = ours.filter((line) => line.includes('"file":"more"') && line.includes('"sha256"')).length;
  expect(accepted).toBeGreaterThan(count / 4);
  expect(accepted).toBeLessThan((count * 7) / 8);
});
