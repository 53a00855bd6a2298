/** Runs the traces of sdk/vectors/consumer. Its README defines their lines. */

import type { Effect } from "../../src/consumer/delivery/effect.js";
import type { Input, Situation } from "../../src/consumer/delivery/input.js";
import { emptySchedule, type Schedule } from "../../src/consumer/delivery/schedule.js";
import { type Arrival, newState, type Policy, type State } from "../../src/consumer/delivery/state.js";
import { step, type Stepped } from "../../src/consumer/delivery/step.js";
import { healthy, type Run, stepOutage, type Trail } from "../../src/consumer/outage.js";

const epoch = 1_700_000_000_000;

type Fields = Record<string, unknown>;

/** Applies words such as "ordered", "count=2" and "schedule.next=5s". The target must have each field. */
function set<T extends object>(target: T, words: string[]): T {
  for (const word of words) {
    const [path = "", text = "true"] = word.split("=");
    const names = path.replace(/-(.)/g, (_, letter: string) => letter.toUpperCase()).split(".");
    const name = names.pop()!;
    const owner = names.reduce((outer, inner) => outer[inner] as Fields, target as Fields);
    const ms = Math.round(parseFloat(text) * 1000);
    if (`${name}Ms` in owner) owner[`${name}Ms`] = ms;
    else if (!(name in owner)) throw new Error(`unknown field: ${word}`);
    else if (/\ds$/.test(text)) owner[name] = epoch + ms;
    else owner[name] = name === "origin" ? text : JSON.parse(text);
  }
  return target;
}

const seconds = (ms: number) => `${Math.round(ms) / 1000}s`;
const time = (name: string, at: number) => at !== 0 && `${name}=${seconds(at - epoch)}`;
const join = (words: (string | number | false | undefined)[], separator = " ") => words.filter(Boolean).join(separator);

function describe({ state, signals = [], next }: Stepped): string {
  return `${state.phase}: ${join([...[...signals].sort(), describeEffect(state, next)], ", ")}`;
}

function describeEffect({ copy, schedule, attempt }: State, effect: Effect): string {
  if (effect.kind === "claim") {
    const { isolation, crashesMax, restart, expectedAttempt, failClosed, counted } = effect;
    const gate = [crashesMax > 0 && `crashes-max=${crashesMax}`, restart && `restart=${expectedAttempt}`, failClosed && "fail-closed"];
    return join(["claim", isolation !== "shared" && isolation, ...gate, counted && "counted"]);
  }
  if (effect.kind === "save") return join(["save", effect.giveUp && "give-up", schedule.onRecord && describeSchedule(schedule)]);
  const { kind, delayMs = 0, watched } = effect;
  const words = [kind, delayMs !== 0 && seconds(delayMs), watched && "watched"];
  if (["park", "dead-letter", "put-back"].includes(kind)) {
    const showsPurpose = kind === "park" || copy.purpose === "instead-of-parking";
    words.push(copy.reason, showsPurpose && copy.purpose, copy.headers !== "all" && `headers=${copy.headers}`, time("due", copy.due));
  }
  if (kind === "park" && schedule.next > 0) words.push(describeSchedule(schedule), schedule.onRecord && "on-record");
  if (kind === "dead-letter" && attempt > 0) words.push(`attempt=${attempt}`);
  return join(words);
}

function describeSchedule(schedule: Schedule): string {
  if (schedule.next === 0) return "";
  const counts = (["failures", "costly", "attempt"] as const).map((name) => schedule[name] > 0 && `${name}=${schedule[name]}`);
  return join([time("since", schedule.since), time("next", schedule.next), ...counts, schedule.atFault && "at-fault"]);
}

const noFields = {
  delayMs: 0, ordered: false, copyable: false, attempt: 0, crashes: 0, ageMs: 0, givenUp: false, at: 0, ran: false, gated: false,
  applied: false, outcomeUnknown: false, costly: false, counts: false, atFault: false, unreachable: false, portable: false,
  behind: false, superseded: false, outage: false, stillFailing: false, crowded: false, fresh: false, accepted: 0, random: 1,
};

export class DeliveryTrace {
  readonly policy: Policy = {
    retryPeriodMs: 3_600_000, retryDelayMs: 1000, parkDelayMs: 60_000, maxAttempts: 5, sequential: false, detectOutages: true,
  };
  readonly message: Arrival = {
    origin: "source", crashCopy: false, tombstone: false, unselected: false, count: 0, limit: 0, retryAt: 0,
    unreadCopy: false, otherAlone: false, headerless: false, deadAttempt: 0, readCrashes: 0,
  };
  #state = newState(this.message);
  #effect: Effect | undefined;
  #lasting = { now: epoch, stopping: false, cancelled: false, revoked: false, paused: false, finished: false, unreported: false };

  run([kind, ...words]: string[]): string {
    if (kind === "policy:" || kind === "message:") {
      set(kind === "policy:" ? this.policy : this.message, words);
      return "";
    }
    if (kind !== "ready") return this.#apply(kind as Input["kind"], words);
    this.#apply("arrived", []);
    this.#apply("identified", [`copyable=${String(this.message.origin !== "deadLetter")}`, ...words]);
    return this.#apply("elapsed", []);
  }

  #apply(kind: Input["kind"], words: string[]): string {
    const effect = this.#effect;
    if (kind === "elapsed" && (effect?.kind === "wait" || effect?.kind === "wait-in-drain")) {
      this.#lasting.now += Math.max(effect.delayMs ?? 0, 0);
    }
    if (effect?.kind === "save") this.#lasting.unreported = kind === "errored";
    const fields: Omit<Input, "kind"> & Situation = set({ ...noFields, ...this.#lasting, schedule: { ...emptySchedule } }, words);
    const { now, stopping, cancelled, revoked, paused, finished } = fields;
    const before = structuredClone(this.#state);
    const stepped = step(this.policy, this.#state, { ...fields, kind, at: fields.at === 0 ? now : fields.at! }, fields);
    if (JSON.stringify(before) !== JSON.stringify(this.#state)) throw new Error("the step has changed its argument");
    const has = (signal: string) => stepped.signals?.some((other) => other === signal) === true;
    const isPaused = (paused || has("pause-fetching")) && !has("resume-fetching");
    const stops = stopping || has("stop-worker");
    this.#lasting = { ...this.#lasting, now, stopping: stops, cancelled, revoked, paused: isPaused, finished };
    this.#state = stepped.state;
    this.#effect = stepped.next;
    return describe(stepped);
  }
}

export class OutageTrace {
  readonly #policy = { detect: true, retryDelayMs: 1000, pauseMaxMs: 0 };
  readonly #trails = new Map<string, Trail>();
  readonly #starts = new Map<string, number>();
  #state = healthy;
  #now = epoch;
  #tick = 0;

  run([message = "", ...rest]: string[]): string {
    if (message === "policy:") set(this.#policy, rest);
    const [end, ...words] = rest;
    const tick = ++this.#tick;
    if (end === "starts") this.#starts.set(message, tick);
    if (message === "policy:" || end === "starts") return "";
    const fields = set({ now: this.#now, unavailable: false, timedOut: false, outcomeUnknown: false, wasAtFault: false }, words);
    const startTick = this.#starts.get(message) ?? tick;
    const run: Run = { ...fields, id: message.slice(0, 1), startedAt: 0, startTick, tick, succeeded: end === "succeeds" };
    const earlier = this.#trails.get(message) ?? { wasAtFault: fields.wasAtFault };
    const [state, trail] = stepOutage(this.#policy, this.#state, earlier, run);
    this.#starts.delete(message);
    this.#trails.set(message, trail);
    this.#state = state;
    this.#now = fields.now;
    const result = trail.counts ? "counts" : "excused";
    const paused = state.intervalMs > 0 && `paused ${seconds(state.intervalMs)}`;
    return join([run.succeeded ? "healthy" : result, trail.atFault && "at-fault", paused], ", ");
  }
}
