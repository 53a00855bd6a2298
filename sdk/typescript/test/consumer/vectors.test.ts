import { readdirSync, readFileSync } from "node:fs";
import { expect, test, vi } from "vitest";
import { type ConsumerOptions, type CopyWarning, createConsumer, type Warning } from "../../src/consumer.js";
import { activeLeaseId, keyedSourceId, readRecordIds, reuseRecordId } from "../../src/consumer/bookkeeping-names.js";
import { emptySchedule } from "../../src/consumer/delivery/schedule.js";
import { decodeReport, encodeReport } from "../../src/consumer/failure-report.js";
import { decodeDeadAttempt } from "../../src/consumer/identity.js";
import { type Attempts, begin, decodeAttempts, encodeAttempts, failed } from "../../src/pg/attempts.js";
import { sleep } from "../../src/runtime/clock.js";
import { advanceSeconds, setupConsumer } from "./setup.js";
import { DeliveryTrace, OutageTrace } from "./traces.js";

// Runs the consumer loop's shared vectors. Each line of a trace is "input -> expected output" for one of its state machines.
const directory = new URL("../../../vectors/consumer/", import.meta.url);
const read = (name: string) => readFileSync(new URL(name, directory), "utf8");

const traces = readdirSync(directory)
  .filter((file) => file.endsWith(".txt"))
  .flatMap((file) => read(file).split("\ntrace: ").slice(1).map((text) => [file, text.split("\n")[0]!, text] as const));

test.each(traces)("%s: %s", (file, _, text) => {
  const trace = file === "outage.txt" ? new OutageTrace() : new DeliveryTrace();
  for (const line of text.split("\n").slice(1).filter((line) => !/^($|#|row:)/.test(line))) {
    const [input = "", want = ""] = line.split(" -> ");
    expect(trace.run(input.trim().split(/ +/)), line).toBe(want);
  }
});

test.each([
  ["another effect's result", ["arrived", "confirmed"]],
  ["an input after the end", ["arrived", "skipped", "elapsed"]],
  ["a second arrival", ["arrived", "arrived"]],
  ["no arrival", ["elapsed"]],
])("an illegal input throws: %s", (_, inputs) => {
  const trace = new DeliveryTrace();
  for (const input of inputs.slice(0, -1)) trace.run([input]);
  expect(() => trace.run(inputs.slice(-1))).toThrow("cannot follow");
});

// The loop stores some state of its own as events. Workers of both SDKs must derive the same IDs for them.
test("the bookkeeping events have the Go SDK's names", () => {
  const { source, position, body, round, number, digest, names } = JSON.parse(read("bookkeeping.json")) as
    Record<"source" | "position" | "body" | "digest", string> & { round: number; number: number; names: Record<string, string> };
  expect({
    "active lease": activeLeaseId(source),
    "keyed source": keyedSourceId(source),
    "read record": readRecordIds(source, position, Buffer.from(body), round)(number),
    reuse: reuseRecordId(Buffer.from(digest, "hex")),
  }).toEqual(names);
});

const reports = JSON.parse(read("reports.json")) as {
  valid: (Record<"header" | "attempt_id" | "fence" | "consumer" | "event_id", string> & {
    no_effect: boolean;
    without_results?: string;
    steps?: object[];
  })[];
  invalid: string[];
  dead_letters: { header: string; attempt: number }[];
};

test.each(reports.valid)("a carried report round-trips: $header", (c) => {
  const report = decodeReport(c.header, emptySchedule);
  const grant = { consumer: c.consumer, eventId: c.event_id, attemptId: c.attempt_id, fence: BigInt(c.fence) };
  expect(report).toMatchObject({ grant, failure: { release: c.no_effect } });
  expect([encodeReport(report, true), encodeReport(report, false)]).toEqual([c.header, c.without_results ?? c.header]);
  const steps = report?.failure.steps?.map(({ name, status, number, result, omitted }) => (
    { name, status, number, result: new TextDecoder().decode(result), omitted: omitted !== "NONE" }
  ));
  expect(steps).toEqual((c.steps ?? []).map((step) => ({ number: 0, result: "", omitted: false, ...step })));
});

test.each(reports.invalid)("a header has no report: %s", (header) => {
  expect(decodeReport(header, emptySchedule)).toBeUndefined();
});

test.each(reports.dead_letters)("a dead letter's attempt: $header", ({ header, attempt }) => {
  expect(decodeDeadAttempt(header)).toBe(attempt);
});

interface RowCase {
  name: string;
  crashes: number;
  text: string;
  after: unknown;
}
const sideRows = JSON.parse(read("side-rows.json")) as {
  now: number;
  begin: (RowCase & { crashes_max: number; restart: boolean; expected_attempt?: number; found: unknown })[];
  fail: (RowCase & { attempt: number; due: number; give_up: boolean; note: string })[];
};
const stored = (row: Attempts | undefined) => (row ? { crashes: row.crashes, text: encodeAttempts(row) } : null);

test.each(sideRows.begin)("an inbox begins an attempt: $name", (c) => {
  const gate = { crashesMax: c.crashes_max, restart: c.restart, expectedAttempt: c.expected_attempt ?? 0, failClosed: false };
  const { found: { ageMs, dueInMs, givenUp, ...rest }, row } = begin(decodeAttempts(c.crashes, c.text), gate, sideRows.now);
  expect({ ...rest, age_ms: ageMs, due_in_ms: dueInMs, given_up: givenUp }).toEqual(c.found);
  expect(stored(row)).toEqual(c.after);
});

test.each(sideRows.fail)("an inbox stores a failure: $name", (c) => {
  const failure = { due: c.due, giveUp: c.give_up, note: c.note, release: true };
  expect(stored(failed(decodeAttempts(c.crashes, c.text), c.attempt, failure, sideRows.now))).toEqual(c.after);
});

const { startup, undeclared, logs } = JSON.parse(read("worker.json")) as {
  startup: { adapter?: string; broker_window_ms?: number; park_delay_ms: number; warnings: string[] }[];
  undeclared: { adapter?: Warning["code"]; broker_window_ms?: number; kept_hours: number; warnings: string[] }[];
  logs: { fault: string; line: string; typescript_line?: string }[];
};

test.each(startup)("startup warnings: $warnings", async ({ adapter, broker_window_ms: ms = 0, park_delay_ms: parkDelayMs, warnings }) => {
  vi.useFakeTimers();
  const env = setupConsumer();
  env.server.consumer("orders", { windowMs: 60_000, retentionMs: 3_600_000 });
  const reported = adapter === undefined ? [] : [{ code: adapter, message: "" }];
  const isAboutCopies = adapter === "DEAD_LETTERS_EXPIRE" || adapter === "FEWER_REPLICAS";
  const lists = isAboutCopies ? { warnings: [], copyWarnings: reported as CopyWarning[] } : { warnings: reported as Warning[] };
  env.broker.settings = { ...lists, window: { ms, basis: "a test" } };
  const consumer = createConsumer({ ...env.options, parkDelayMs });
  const found = Promise.all([consumer.checkCopies(), consumer.check()]);
  await advanceSeconds(1);
  vi.useRealTimers();
  expect((await found).flat().map(({ code }) => code)).toEqual(warnings);
});

test.each(undeclared)("an undeclared consumer keeps a record for $kept_hours h", async (c) => {
  vi.useFakeTimers();
  const env = setupConsumer();
  const warnings = c.adapter === undefined ? [] : [{ code: c.adapter, message: "" }];
  env.broker.settings = { warnings, window: { ms: c.broker_window_ms ?? 0, basis: "a test" } };
  env.broker.send(["a"]);
  const found = env.start().consumer.check();
  await advanceSeconds(1);
  const { claimedAt, expiresAt } = env.server.lookup("orders", "a");
  expect((Number(expiresAt) - Number(claimedAt)) / 3_600_000).toBe(c.kept_hours);
  expect((await found).map(({ code }) => code)).toEqual(c.warnings);
});

test.each(logs)("log line of a $fault", async ({ fault, line, typescript_line: want = line }) => {
  vi.useFakeTimers();
  const slow = () => sleep(40_000);
  const faults: Record<string, Partial<ConsumerOptions>> = {
    "slow handler": {},
    "slow handler with a timeout": { handlerTimeoutMs: 1000 },
    "copy in the source": {},
    "slow order key": { orderKey: () => slow().then(() => "") },
    "failing skip": { skip: () => Promise.reject(new Error("bug")) },
  };
  expect(faults).toHaveProperty([fault]);
  const env = setupConsumer(fault.startsWith("slow handler") ? slow : undefined);
  env.broker.send(["a"], { headers: fault === "copy in the source" ? { "warifu-identity": "id=b" } : {} });
  env.start(faults[fault]);
  await advanceSeconds(60);
  expect(env.logCount(want)).toBeGreaterThan(0);
});
