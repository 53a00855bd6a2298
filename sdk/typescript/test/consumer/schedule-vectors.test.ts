import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { decodeSchedule, encodeSchedule } from "../../src/consumer/delivery/schedule.js";

test("retry schedules round-trip in the Go SDK's header format, and invalid ones decode as empty", () => {
  const { now, period, valid, invalid } = JSON.parse(readFileSync(new URL("../../../vectors/schedules.json", import.meta.url), "utf8")) as {
    now: number;
    period: number;
    valid: { header: string; encoded: string }[];
    invalid: string[];
  };
  for (const { header, encoded } of valid) {
    expect(encodeSchedule(decodeSchedule(header, now, period))).toBe(encoded);
  }
  for (const header of invalid) expect(encodeSchedule(decodeSchedule(header, now, period))).toBe("");
});
