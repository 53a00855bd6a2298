import { expect, test } from "vitest";
import { judge } from "./judge.js";
import { type Entry, type Ledger, newLedger, type Payload } from "./ledger.js";

type Change = (ledger: Ledger) => void;

const run = (process: string, fence: string, second: number, ...kinds: Entry["kind"][]): Change => (ledger) => {
  for (const kind of ["start", ...kinds] as const) ledger.entries.push({ at: second * 1000, process, kind, id: "e", fence });
};
const outage = (from: number, to: number, host = "a", survivable = false): Change => (ledger) => {
  ledger.faults.push({ from: from * 1000, to: to * 1000, host, name: "fault", survivable });
};
const exit = (second: number): Change => (ledger) => void ledger.lives.set("a", { host: "a", exited: second * 1000 });
const broker = (kind: Ledger["broker"][number]["kind"], second: number): Change => (ledger) => {
  ledger.broker.push({ at: second * 1000, process: "a", kind, id: "e" });
};
const queued: Change = (ledger) => void ledger.queued.push("e");
const doubt: Change = (ledger) => {
  ledger.doubts.push({ id: "e", fence: "1", grantedAt: 100_000 });
  queued(ledger);
};
const follows: Change = (ledger) => {
  ledger.events.unshift({ id: "earlier", consumer: "regrant", key: "k", workMs: 0 });
  ledger.entries.push({ at: 150_000, process: "a", kind: "effect", id: "earlier", fence: "9" });
};
const [first, second] = [run("a", "1", 100, "effect", "succeeded"), run("b", "2", 150, "effect", "succeeded")];

// A judge that allows too much would let every run pass.
test.each<[string, Payload["consumer"], Change[], string[]]>([
  ["one run", "hold", [first], []],
  ["a repeat without a cause", "regrant", [first, second], ["no repeat"]],
  ["a repeat after a crash", "regrant", [first, exit(101), second], []],
  ["a repeat after a late crash", "regrant", [first, exit(130), second], ["no repeat"]],
  ["a repeat after an outage", "regrant", [first, outage(99, 145), second], []],
  ["a repeat after another worker's outage", "regrant", [first, outage(99, 145, "b"), second], ["no repeat"]],
  ["a repeat after a survivable fault", "regrant", [first, outage(99, 145, "a", true), second], ["no repeat"]],
  ["a repeat after an acknowledgement", "regrant", [first, broker("accepted", 100), exit(101), second], ["no repeat"]],
  ["a repeat under HOLD", "hold", [first, exit(101), second], ["no repeat"]],
  ["no effect", "hold", [broker("accepted", 100)], ["no loss"]],
  ["still queued", "hold", [queued], ["progress"]],
  ["a lease lost in a blip", "hold", [first, outage(95, 97), run("a", "1", 100, "lease lost")], ["protection"]],
  ["a doubt after a crash", "hold", [first, exit(101), doubt], []],
  ["a doubt that a worker could end", "hold", [first, outage(99, 145), doubt], ["no needless person"]],
  ["an unused grant in doubt", "hold", [broker("delivered", 99), exit(200), doubt], ["no needless person"]],
  ["an early dead letter", "hold", [run("a", "1", 100, "failed"), broker("deadLetter", 101)], ["no needless person"]],
  ["overtaking", "regrant", [first, follows], ["order"]],
  ["a slow shutdown", "hold", [first, (l) => void l.lives.set("a", { host: "a", toldToStop: 0, exited: 30_000 })], ["shutdown"]],
])("the judge of the worker soak: %s", (_, consumer, changes, rules) => {
  const ledger = newLedger();
  ledger.events.push({ id: "e", consumer, key: "k", workMs: 0 });
  for (const host of ["a", "b"]) ledger.lives.set(host, { host });
  for (const change of changes) change(ledger);
  expect(judge(ledger).violations.map(({ rule }) => rule)).toEqual(rules);
});
