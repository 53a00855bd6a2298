import { mkdtemp, readFile, rm, truncate, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { beforeAll, expect, test } from "vitest";
import { OnLeaseLoss, State } from "../../src/gen/warifu/v1/claim_pb";
import { startTestbed, Visitor, type Testbed } from "./testbed";

let testbed: Testbed;
beforeAll(async () => {
  testbed = await startTestbed();
  return () => testbed.stop();
});

const refunded = { text: "返金済み", shiftJis: Buffer.from("95d48be08dcf82dd", "hex") };

/** Lets the events' leases expire under the HOLD policy, so that they are in doubt until an operator resolves them. */
async function putInDoubt(consumer: string, eventIds: readonly string[]): Promise<void> {
  const { claims, tenant, admin } = testbed.api();
  await tenant.putConsumer({ name: consumer, policy: { onLeaseLoss: OnLeaseLoss.HOLD }, change: { reason: "a test" } });
  const items = eventIds.map((eventId) => ({ consumer, eventId, attemptId: crypto.randomUUID(), lease: { seconds: 1n } }));
  await claims.batchClaim({ items });
  const inDoubt = { consumer, states: [State.IN_DOUBT] };
  await expect.poll(async () => (await admin.listClaims(inDoubt)).claims.length).toBe(eventIds.length);
}

/** Resolves every row, gives the last one a Japanese result, and saves the file as Shift-JIS. */
function resolveAsShiftJis(exported: string): Buffer {
  const [header = [], ...rows] = exported
    .replace("\ufeff", "")
    .trim()
    .split(/\r?\n/)
    .map((line) => line.split(","));
  for (const row of rows) row[0] = "resolve";
  rows.at(-1)?.splice(header.indexOf("result"), 1, refunded.shiftJis.toString("latin1"));
  return Buffer.from([header, ...rows].map((cells) => cells.join(",")).join("\r\n"), "latin1");
}

test("a Shift-JIS file is refused until its encoding is declared, and the preview shows its results", async () => {
  const eventIds = ["a", "b", "c", "d", "e", "f", "g"];
  await putInDoubt("refunds", eventIds);
  const visitor = await Visitor.at(testbed);
  const { page } = visitor;
  await visitor.signIn(testbed.server.apiKey, "in-doubt?consumer=refunds");
  const download = page.waitForEvent("download");
  await page.getByRole("button", { name: "Export all that match" }).click();
  const buffer = resolveAsShiftJis(await readFile(await (await download).path(), "utf8"));

  await page.getByRole("button", { name: "Resolve from a file…" }).click();
  await page.getByLabel("CSV file").setInputFiles({ name: "decided.csv", mimeType: "text/csv", buffer });
  await page.getByRole("dialog").getByLabel("Reason").fill("a test");
  // Line 1 is the header, so the seventh event, "g", is on line 8.
  await page.getByText(/Line 8: the text is not UTF-8/).waitFor();
  const apply = page.getByRole("button", { name: "Apply" });
  expect(await apply.isDisabled()).toBe(true);

  await page.getByLabel("Encoding").selectOption("shift_jis");
  const samples = page.getByRole("table", { name: "Sample rows, read as shift_jis" });
  await samples.getByRole("row", { name: `8 resolve g ${refunded.text}` }).waitFor();
  expect(await samples.locator("tbody tr").count()).toBe(5); // the preview shows only a sample of the 7 rows
  await visitor.screenshot("file-encoding");
  await apply.click();
  await page.getByText("7 resolved").waitFor();
  const again = await testbed.api().claims.claim({ consumer: "refunds", eventId: "g", attemptId: crypto.randomUUID() });
  expect(new TextDecoder().decode(again.result?.result)).toBe(refunded.text);
  await visitor.expectNoErrorsAndClose();
});

test("a file above the limit is refused", async ({ onTestFinished }) => {
  const dir = await mkdtemp(join(tmpdir(), "warifu-large-"));
  onTestFinished(() => rm(dir, { recursive: true }));
  const path = join(dir, "large.csv");
  await writeFile(path, "");
  await truncate(path, 600 * 1024 * 1024);
  const visitor = await Visitor.at(testbed);
  const { page } = visitor;
  await visitor.signIn(testbed.server.apiKey, "in-doubt");
  await page.getByRole("button", { name: "Resolve from a file…" }).click();
  await page.getByLabel("CSV file").setInputFiles(path);
  await page.getByText("larger than the limit of 256 MiB").waitFor();
  await visitor.expectNoErrorsAndClose();
});
