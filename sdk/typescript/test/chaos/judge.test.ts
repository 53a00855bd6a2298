import { expect, test } from "vitest";
import { judge } from "./judge.js";
import { type Entry, type Ledger, newLedger, type Payload } from "./ledger.js";

// Tests `judge`, which checks the ledger of a worker soak run and returns the invariants that it violates.
// Each helper adds to a ledger about the event "e". Times are in seconds, and "a" and "b" are workers.
type LedgerEdit = (ledger: Ledger) => void;

/** A handler starts with this fencing token, and then logs `kinds`. */
const run = (process: string, fence: string, second: number, ...kinds: Entry["kind"][]): LedgerEdit => (ledger) => {
  for (const kind of ["start", ...kinds] as const) ledger.entries.push({ at: second * 1000, process, kind, id: "e", fence });
};
/** A fault of one worker. It excuses nothing if it is `survivable`. */
const outage = (from: number, to: number, host = "a", survivable = false): LedgerEdit => (ledger) => {
  ledger.faults.push({ from: from * 1000, to: to * 1000, host, name: "fault", survivable });
};
const exit = (second: number): LedgerEdit => (ledger) => void ledger.lives.set("a", { host: "a", exited: second * 1000 });
const broker = (kind: Ledger["broker"][number]["kind"], second: number): LedgerEdit => (ledger) => {
  ledger.broker.push({ at: second * 1000, process: "a", kind, id: "e" });
};
const queued: LedgerEdit = (ledger) => void ledger.queued.push("e");
const inDoubt: LedgerEdit = (ledger) => {
  ledger.doubts.push({ id: "e", fence: "1", grantedAt: 100_000 });
  queued(ledger);
};
const earlierEventFinishesLast: LedgerEdit = (ledger) => {
  ledger.events.unshift({ id: "earlier", consumer: "regrant", key: "k", workMs: 0 });
  ledger.entries.push({ at: 150_000, process: "a", kind: "effect", id: "earlier", fence: "9" });
};
const [firstRun, secondRun] = [run("a", "1", 100, "effect", "succeeded"), run("b", "2", 150, "effect", "succeeded")];

// Under the policy "regrant", an expired lease allows another run. Under "hold", it puts the event in doubt for an operator.
// The rule "no needless person" forbids a dead letter or an event in doubt that no failure or fault explains.
// Columns: name, the consumer's lease policy, the ledger, and the violated rules. A judge that allows too much would let every
// soak run pass.
test.each<[string, Payload["consumer"], LedgerEdit[], string[]]>([
  ["one run", "hold", [firstRun], []],
  ["a repeat without a cause", "regrant", [firstRun, secondRun], ["no repeat"]],
  ["a repeat after a crash", "regrant", [firstRun, exit(101), secondRun], []],
  ["a repeat after a late crash", "regrant", [firstRun, exit(130), secondRun], ["no repeat"]],
  ["a repeat after an outage", "regrant", [firstRun, outage(99, 145), secondRun], []],
  ["a repeat after another worker's outage", "regrant", [firstRun, outage(99, 145, "b"), secondRun], ["no repeat"]],
  ["a repeat after a survivable fault", "regrant", [firstRun, outage(99, 145, "a", true), secondRun], ["no repeat"]],
  ["a repeat after an acknowledgement", "regrant", [firstRun, broker("accepted", 100), exit(101), secondRun], ["no repeat"]],
  ["a repeat under HOLD", "hold", [firstRun, exit(101), secondRun], ["no repeat"]],
  ["no effect", "hold", [broker("accepted", 100)], ["no loss"]],
  ["still queued", "hold", [queued], ["progress"]],
  ["a lease lost in a brief outage", "hold", [firstRun, outage(95, 97), run("a", "1", 100, "lease lost")], ["protection"]],
  ["in doubt after a crash", "hold", [firstRun, exit(101), inDoubt], []],
  ["in doubt although its worker could have completed it", "hold", [firstRun, outage(99, 145), inDoubt], ["no needless person"]],
  ["an unused grant in doubt", "hold", [broker("delivered", 99), exit(200), inDoubt], ["no needless person"]],
  ["an early dead letter", "hold", [run("a", "1", 100, "failed"), broker("deadLetter", 101)], ["no needless person"]],
  ["an event that overtakes an earlier one of its key", "regrant", [firstRun, earlierEventFinishesLast], ["order"]],
  [
    "a slow shutdown", "hold", [firstRun, (l) => void l.lives.set("a", { host: "a", stopRequestedAt: 0, exited: 30_000 })],
    ["shutdown"],
  ],
])("judge reports exactly the violated rules: %s", (_, consumer, edits, violatedRules) => {
  const ledger = newLedger();
  ledger.events.push({ id: "e", consumer, key: "k", workMs: 0 });
  for (const host of ["a", "b"]) ledger.lives.set(host, { host });
  for (const edit of edits) edit(ledger);
  expect(judge(ledger).violations.map(({ rule }) => rule)).toEqual(violatedRules);
});
