/**
 * Delivers reports. Each is sent at once. One that fails joins a backlog, which one loop resends a batch at a time, so
 * that a server that refuses them gets little load.
 */

import { type Pause, ResendLoop } from "../retry/resend-loop.js";
import { scopeOf, waitUnlessAborted } from "../runtime/call-scope.js";
import { backoff, deadline, leaseClock, sleep } from "../runtime/clock.js";
import { keepAlive } from "../runtime/workerd.js";
import { Failure, notAppliedError } from "../transport/errors.js";
import type { ReportJournal } from "./journal.js";
import type { Report, ReportSender } from "./report.js";
import type { Problem, Tally } from "./stats.js";

/** How long a caller waits for its report, so that the report is normally durable before the message is acknowledged. */
const reportWaitMs = 100;
/** How long a caller waits for the journal to store a report that the server has not taken. */
const journalWaitMs = 500;
const bytesMax = 64 << 20;
/** Estimates the memory of a report besides its request. */
const overheadBytes = 512;
const ageMaxMs = 24 * 3_600_000;
const roundMax = 500;
/** The pause after a round that delivers no report doubles between these bounds. During a flush, it stays at the minimum. */
const pauseMinMs = 250;
const pauseMaxMs = 5000;
const pollMs = 20;

const problems = { DUPLICATE: "duplicates", MISMATCH: "mismatches", TOO_OLD: "tooOld", IN_DOUBT: "inDoubt" } as const;

interface State extends Pause {
  /** The rounds since a report was last delivered. */
  readonly idleRounds: number;
  /** Until this time, rounds send nothing unless a flush is waiting. */
  readonly nextRoundMs: number;
}

function endsWithin(work: Promise<unknown>, ms: number): Promise<boolean> {
  const limit = deadline(ms);
  return waitUnlessAborted(work, limit.signal).finally(limit.clear);
}

export class ReportQueue {
  /** Every undelivered report, and its size. */
  readonly #waiting = new Map<Report, number>();
  /** The reports to resend, and when each is due. */
  readonly #backlog = new Map<Report, number>();
  #bytes = 0;
  /** True if the latest report took too long or met an outage. Callers then do not wait. */
  #slow = false;
  #flushes = 0;
  #closed = false;
  /** It ends once `close` empties the backlog. No runner tracks it, because `close` must not wait for a try's retries. */
  readonly #loop = new ResendLoop<State>({ background: keepAlive }, (_, state) => this.#round(state));

  constructor(
    private readonly sender: ReportSender,
    private readonly journal: ReportJournal | undefined,
    private readonly tally: Tally,
  ) {}

  get size(): number {
    return this.#waiting.size;
  }

  /** Sends a report in the background, and waits briefly until it is delivered or journaled. */
  async submit(report: Report): Promise<void> {
    const bytes = (1 + report.alternatives.length) * overheadBytes + this.sender.sizeOf(report);
    if (this.#closed || this.#bytes + bytes > bytesMax) {
      this.tally.note("dropped", report.event.consumer, notAppliedError("claim", this.#closed ? "CLOSED" : "OVERLOADED").error());
      return;
    }
    this.#waiting.set(report, bytes);
    this.#bytes += bytes;
    const tried = this.#try(report);
    if (!this.#slow && !(await endsWithin(tried, reportWaitMs))) this.#slow = true;
    const journaled = this.#keep(report); // the try may hang
    if (journaled) await endsWithin(journaled, journalWaitMs);
  }

  /** Resolves when no report is left, or after the timeout. It polls, because on workerd another request may send them. */
  async flush(timeoutMs: number): Promise<void> {
    const untilMs = leaseClock() + timeoutMs;
    this.#flushes++;
    while (this.size > 0 && leaseClock() < untilMs) await sleep(pollMs);
    this.#flushes--;
  }

  /** Delivers reports for at most the timeout. It drops the rest, unless the journal has them. */
  async close(timeoutMs: number): Promise<void> {
    await this.flush(timeoutMs);
    this.#closed = true;
    const left = [...this.#waiting.keys()];
    for (const report of left) void this.#keep(report);
    await this.journal?.settled();
    this.#waiting.clear();
    this.#backlog.clear();
    this.tally.closed(left.filter((report) => this.journal?.has(report) !== true).length);
    await this.sender.close();
  }

  /** Sends a report once, with a call's usual retries. Returns false if it joined the backlog. */
  #try(report: Report): Promise<boolean> {
    return keepAlive(this.#send(report), () => this.#postpone(report, 0));
  }

  async #send(report: Report): Promise<boolean> {
    const startMs = leaseClock();
    const result = await this.sender.send(scopeOf(undefined), report);
    if (this.#closed) return false;
    const failure = result instanceof Failure ? result : undefined;
    this.#slow = leaseClock() - startMs > reportWaitMs || failure?.isOutage === true;
    if (result === "GRANTED") return this.#end(report);
    if (!(result instanceof Failure) && result !== "IN_PROGRESS" && result !== "UNPROTECTED") return this.#end(report, problems[result]);
    // An operator can still fix a key, a quota or an undeclared consumer.
    if (failure?.kind === "INVALID" || failure?.kind === "ATTEMPT_ENDED") return this.#end(report, "unusable", failure);
    if (Date.now() - report.ranAtMs > ageMaxMs) return this.#end(report, "dropped", failure);
    // After IN_PROGRESS, the enforcing worker that holds the event may yet release it.
    if (failure !== undefined) this.tally.note("unsent", report.event.consumer, failure.error());
    this.#postpone(report, failure?.retryAfterMs ?? 0);
    return false;
  }

  #end(report: Report, problem?: Problem, failure?: Failure): true {
    if (problem === undefined) this.tally.recorded++;
    else this.tally.note(problem, report.event.consumer, failure?.error());
    this.#bytes -= this.#waiting.get(report) ?? 0;
    this.#waiting.delete(report);
    this.#backlog.delete(report);
    this.journal?.remove(report);
    return true;
  }

  #keep(report: Report): Promise<void> | undefined {
    if (!this.#waiting.has(report)) return undefined;
    return this.journal?.add(report).catch((error: unknown) => this.tally.note("unjournaled", report.event.consumer, error));
  }

  #postpone(report: Report, delayMs: number): void {
    if (!this.#waiting.has(report)) return;
    void this.#keep(report);
    this.#backlog.set(report, leaseClock() + Math.min(delayMs, pauseMaxMs));
    this.#loop.wake();
  }

  /** A long pause is a series of short ones, so that a flush can end it even from another request on workerd. */
  async #round(state: State | undefined): Promise<State | undefined> {
    if (this.#backlog.size === 0) return undefined;
    if (state === undefined) return { pauseMs: pauseMinMs, idleRounds: 1, nextRoundMs: 0 };
    if (this.#flushes === 0 && leaseClock() < state.nextRoundMs) return state;
    const ended = await Promise.all(this.#takeDue().map((report) => this.#try(report)));
    if (ended.includes(true)) return { idleRounds: 0, nextRoundMs: 0 };
    const delayMs = (backoff(pauseMinMs, pauseMaxMs, state.idleRounds) * (1 + Math.random())) / 2;
    return { pauseMs: pauseMinMs, idleRounds: state.idleRounds + 1, nextRoundMs: leaseClock() + delayMs };
  }

  #takeDue(): Report[] {
    const [due, nowMs]: [Report[], number] = [[], leaseClock()];
    for (const [report, dueMs] of this.#backlog) {
      if (dueMs <= nowMs && this.#backlog.delete(report) && due.push(report) === roundMax) break;
    }
    return due;
  }
}
