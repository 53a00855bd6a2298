/** Checks a ledger against the invariants of docs/reference/guarantees.md, with the bounds of the Go simulation. */

import { type Entry, type Ledger, type Payload, retryPeriodMs, type Span } from "./ledger.js";

/** The time without an outage that a worker gets to report an outcome, and to abandon an unused grant. */
const reportMs = 20_000;
const abandonMs = 30_000;
/** The least that is left of a lease when an outage begins, less the time to reconnect and the client's margin. */
const leaseLeftMs = 18_000;
const costlyOutageMs = 6000;
const stopMs = 30_000;

export interface Verdict {
  readonly violations: { rule: string; subject: string }[];
  /** The events that needed a person, by cause. */
  readonly people: Record<string, number>;
}

/** The faults that may have cut a process off, in order. Two survivable ones count if they are close together. */
function outages(ledger: Ledger, process: string): Span[] {
  const host = ledger.lives.get(process)?.host;
  const faults = ledger.faults.filter((f) => f.host === undefined || f.host === host);
  const isNear = (a: Span, b: Span) => a !== b && a.from <= b.to + reportMs && b.from <= a.to + reportMs;
  return faults.filter((f) => !f.survivable || faults.some((other) => isNear(f, other))).sort((a, b) => a.from - b.from);
}

function wasCalm(ledger: Ledger, process: string, ms: number, { from, to }: Span): boolean {
  let since = from;
  for (const outage of outages(ledger, process)) {
    if (Math.min(outage.from, to) - since >= ms) return true;
    since = Math.max(since, outage.to);
  }
  return to - since >= ms;
}

function outageCouldCostLease(ledger: Ledger, process: string, { from, to }: Span): boolean {
  const near = outages(ledger, process).filter((o) => o.from <= to && o.to + reportMs / 2 >= from);
  return near.length > 1 || near.some((o) => o.to - o.from >= costlyOutageMs);
}

/** Whether the process exited by `until`, before it had had the time to report what it knew `since`. */
function diedKnowing(ledger: Ledger, process: string, ms: number, { from, to }: Span): boolean {
  const { exited = Infinity } = ledger.lives.get(process) ?? {};
  return exited <= to && !wasCalm(ledger, process, ms, { from, to: exited });
}

class History {
  readonly entries: Entry[];
  readonly broker: Ledger["broker"];

  constructor(
    readonly ledger: Ledger,
    readonly event: Payload,
  ) {
    this.entries = ledger.entries.filter(({ id }) => id === event.id).sort((a, b) => a.at - b.at);
    this.broker = ledger.broker.filter(({ id }) => id === event.id);
  }

  all(kind: Entry["kind"], fence?: string): Entry[] {
    return this.entries.filter((e) => e.kind === kind && (fence === undefined || e.fence === fence));
  }

  /** Whether the run of this effect left the server without its outcome until the next effect. */
  explainsRepeat({ process, fence, at }: Entry, next: Entry): boolean {
    const [{ at: nextStart } = next] = this.all("start", next.fence);
    if (this.event.consumer === "hold" || this.broker.some((b) => b.kind === "accepted" && b.at < nextStart)) return false;
    if (this.all("failed", fence).length > 0) return true;
    const unreported = { from: this.all("succeeded", fence)[0]?.at ?? Infinity, to: nextStart };
    if (diedKnowing(this.ledger, process, reportMs, unreported)) return true;
    const held = { from: this.all("start", fence)[0]?.at ?? at, to: nextStart };
    return outageCouldCostLease(this.ledger, process, held) && !wasCalm(this.ledger, process, reportMs, unreported);
  }

  /** Returns why I12 allows the doubt, or undefined. */
  explainDoubt({ fence, grantedAt }: Ledger["doubts"][number]): string | undefined {
    const died = "a worker died while it held a grant";
    const [run] = this.all("start", fence);
    if (run === undefined) {
      const holders = this.broker.filter(({ kind, at }) => kind === "delivered" && at <= grantedAt);
      const unused = { from: grantedAt, to: Date.now() };
      return holders.some(({ process }) => diedKnowing(this.ledger, process, abandonMs, unused)) ? died : undefined;
    }
    const [end] = [...this.all("succeeded", fence), ...this.all("failed", fence)];
    if (end?.kind === "failed" && this.all("effect", fence).length > 0) return "a handler ended with an unknown outcome";
    return diedKnowing(this.ledger, run.process, reportMs, { from: end?.at ?? Infinity, to: Date.now() }) ? died : undefined;
  }

  failedForThePeriod(): boolean {
    const failures = this.all("failed").map(({ at }) => at);
    return Math.max(...failures) - Math.min(...failures) >= retryPeriodMs - 1000;
  }

  /** When it left the source, or else first took effect. Its followers may run from then on. */
  releasedItsKeyAt(): number {
    const copies = this.broker.filter(({ kind }) => kind === "parking" || kind === "deadLetter");
    return Math.min(...[...copies, ...this.all("effect")].map(({ at }) => at));
  }
}

function judgeEvent(history: History, predecessor: History | undefined, people: Verdict["people"]): string[] {
  const { ledger, event } = history;
  const effects = history.all("effect");
  const doubt = ledger.doubts.find(({ id }) => id === event.id);
  const isDead = history.broker.some(({ kind }) => kind === "deadLetter");
  const deadCause = isDead && history.failedForThePeriod() ? "the message failed for the whole retry period" : undefined;
  const cause = doubt ? history.explainDoubt(doubt) : deadCause;
  if (cause !== undefined) people[cause] = (people[cause] ?? 0) + 1;
  const fences = history.all("start").map(({ fence }) => BigInt(fence));
  const isUnexplained = ({ process, at }: Entry) => !outageCouldCostLease(ledger, process, { from: at - leaseLeftMs, to: at });
  const overtook = (effects[0]?.at ?? Infinity) < (predecessor?.releasedItsKeyAt() ?? 0);
  const broken = {
    "no repeat": effects.slice(1).some((next, i) => !history.explainsRepeat(effects[i] ?? next, next)),
    "no loss": effects.length === 0 && !isDead && !ledger.queued.includes(event.id),
    progress: ledger.queued.includes(event.id) && !doubt,
    protection: history.all("lease lost").some(isUnexplained),
    "no needless person": (isDead || doubt !== undefined) && cause === undefined,
    order: overtook || fences.some((f, i) => f < (fences[i - 1] ?? f)),
  };
  return Object.entries(broken).flatMap(([rule, isBroken]) => (isBroken ? [rule] : []));
}

export function judge(ledger: Ledger): Verdict {
  const verdict: Verdict = { violations: [], people: {} };
  const lastOfKey = new Map<string, History>();
  for (const event of ledger.events) {
    const history = new History(ledger, event);
    const rules = judgeEvent(history, lastOfKey.get(event.key), verdict.people);
    verdict.violations.push(...rules.map((rule) => ({ rule, subject: event.id })));
    if (event.key !== "") lastOfKey.set(event.key, history);
  }
  for (const [process, { stopRequestedAt = Infinity, exited = Infinity }] of ledger.lives) {
    const stopped = ledger.entries.find((e) => e.kind === "stopped" && e.process === process)?.at ?? exited;
    if (stopped - stopRequestedAt >= stopMs) verdict.violations.push({ rule: "shutdown", subject: process });
  }
  return verdict;
}

/** Lists what happened to an event or a process, with the faults around it. */
export function timeline(ledger: Ledger, subject: string): string {
  const own = [...ledger.entries, ...ledger.broker].filter(({ id, process }) => id === subject || process === subject);
  const lines = own.map(({ at, process, kind }) => ({ at, text: `${process} ${kind}` }));
  const [from, to] = [Math.min(...own.map(({ at }) => at)), Math.max(...own.map(({ at }) => at))];
  for (const f of ledger.faults.filter((o) => o.to >= from - reportMs && o.from <= to)) {
    lines.push({ at: f.from, text: `FAULT ${f.name} on ${f.host ?? "the servers"} for ${f.to - f.from} ms` });
  }
  for (const [process, { exited }] of ledger.lives) {
    if (exited !== undefined && own.some((e) => e.process === process)) lines.push({ at: exited, text: `${process} exits` });
  }
  return lines.sort((a, b) => a.at - b.at).map(({ at, text }) => `${at - from} ms: ${text}`).join("\n");
}
