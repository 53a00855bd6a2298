import { type Outcome, type State } from "../gen/warifu/v1/claim_pb";
import { outcomeOf, outcomeWord, stateOf, stateWord } from "../words/claim";
import { seconds } from "../words/time";

/** Which claims a list shows. It stands in the address, so that links show the same. */
export interface Filter {
  readonly consumer: string;
  readonly prefix: string;
  readonly states: readonly State[];
  /** "5m", "2h": only claims that were first made at least so long ago; "" for all. */
  readonly age: string;
  /** Only completed claims with these outcomes; all claims when empty. */
  readonly outcomes: readonly Outcome[];
  /** Only claims with at least so many attempts; 0 for all. */
  readonly attempts: number;
}

/** A filter as an address has it. What is not there is not filtered by. */
export interface Search {
  readonly consumer?: string;
  readonly prefix?: string;
  readonly state?: string;
  readonly age?: string;
  readonly outcome?: string;
  readonly attempts?: number;
  /** What an address had that is no filter, so that nobody takes what is shown for what was meant. */
  readonly unread?: string;
}

export const everything: Filter = { consumer: "", prefix: "", states: [], age: "", outcomes: [], attempts: 0 };

/** A number of attempts, as somebody has written it; undefined where it is none. */
function attemptsOf(word: string): number | undefined {
  return /^[1-9]\d{0,8}$/.test(word) ? Number(word) : undefined;
}

function text(x: unknown): string {
  return typeof x === "string" ? x : typeof x === "number" ? String(x) : "";
}

/** Reads an address, which anybody may have written: what is wrong in it is left out. */
export function fromSearch(search: Readonly<Record<string, unknown>>): Filter {
  const words = text(search["state"]).split(",");
  const consumer = text(search["consumer"]);
  return {
    consumer,
    // A prefix without a consumer is none: the list is in the order of consumers.
    prefix: consumer === "" ? "" : text(search["prefix"]),
    states: words.flatMap((word) => stateOf(word) ?? []),
    age: seconds(text(search["age"])) === undefined ? "" : text(search["age"]),
    outcomes: text(search["outcome"])
      .split(",")
      .flatMap((word) => outcomeOf(word) ?? []),
    attempts: attemptsOf(text(search["attempts"])) ?? 0,
  };
}

/** What an address has that fromSearch leaves out: "state=DUBIOUS". */
export function unreadOf(search: Readonly<Record<string, unknown>>): string {
  const given = (name: string): string => text(search[name]);
  const words = (name: string): string[] =>
    given(name)
      .split(",")
      .filter((word) => word !== "");
  const wrong = {
    state: words("state").some((word) => stateOf(word) === undefined),
    outcome: words("outcome").some((word) => outcomeOf(word) === undefined),
    age: given("age") !== "" && seconds(given("age")) === undefined,
    attempts: given("attempts") !== "" && attemptsOf(given("attempts")) === undefined,
    prefix: given("prefix") !== "" && given("consumer") === "",
  };
  return Object.entries(wrong)
    .flatMap(([name, is]) => (is ? [`${name}=${given(name)}`] : []))
    .join(" ");
}

export function toSearch(filter: Filter): Search {
  return {
    ...(filter.consumer === "" ? {} : { consumer: filter.consumer }),
    ...(filter.prefix === "" || filter.consumer === "" ? {} : { prefix: filter.prefix }),
    ...(filter.states.length === 0 ? {} : { state: filter.states.map(stateWord).join(",") }),
    ...(filter.age === "" ? {} : { age: filter.age }),
    ...(filter.outcomes.length === 0 ? {} : { outcome: filter.outcomes.map(outcomeWord).join(",") }),
    ...(filter.attempts === 0 ? {} : { attempts: filter.attempts }),
  };
}

/** The filter as calls have it. */
export function asked(filter: Filter): {
  consumer: string;
  eventIdPrefix: string;
  outcomes: Outcome[];
  attemptsMin: number;
  ageMin?: { seconds: bigint };
} {
  const age = seconds(filter.age);
  return {
    consumer: filter.consumer,
    eventIdPrefix: filter.prefix,
    outcomes: [...filter.outcomes],
    attemptsMin: filter.attempts,
    ...(age === undefined ? {} : { ageMin: { seconds: BigInt(age) } }),
  };
}

/** What the search field holds: a filter, one event to look up across consumers, or an error. */
type Typed =
  | { readonly ok: true; readonly filter: Filter }
  | { readonly ok: true; readonly eventId: string }
  | { readonly ok: false; readonly why: string };

const keyword = /^(consumer|state|age|outcome|attempts|id):/;

/**
 * Reads the search field: `consumer:orders state:COMPLETED outcome:REJECTED attempts:2 age:2h id:order-17`.
 * `id:` takes the rest of the text, because an ID may hold anything. Text that starts with no keyword is an event ID.
 */
export function fromTyped(typed: string): Typed {
  if (typed.trim() !== "" && !keyword.test(typed.trimStart())) return { ok: true, eventId: typed };
  let rest = typed.trimStart();
  let filter: Filter = everything;
  while (rest.trim() !== "") {
    const found = keyword.exec(rest);
    if (found === null) {
      return {
        ok: false,
        why: `“${rest.split(/\s/)[0] ?? ""}” needs a keyword: consumer:, state:, outcome:, attempts:, age: or id:`,
      };
    }
    const name = found[1];
    rest = rest.slice(found[0].length);
    if (name === "id") return finished({ ...filter, prefix: rest });
    const word = /^\S*/.exec(rest)?.[0] ?? "";
    rest = rest.slice(word.length).trimStart();
    if (name === "consumer") filter = { ...filter, consumer: word };
    if (name === "age") {
      if (seconds(word) === undefined) return { ok: false, why: `age:${word}: use a number with s, m, h or d, such as 2h` };
      filter = { ...filter, age: word };
    }
    if (name === "attempts") {
      const attempts = attemptsOf(word);
      if (attempts === undefined) return { ok: false, why: `attempts:${word}: use a positive number, such as 2` };
      filter = { ...filter, attempts };
    }
    if (name === "outcome") {
      const outcomes = word.toUpperCase().split(",");
      const unknown = outcomes.find((w) => outcomeOf(w) === undefined);
      if (unknown !== undefined) return { ok: false, why: `outcome:${unknown}: use SUCCEEDED or REJECTED` };
      filter = { ...filter, outcomes: outcomes.flatMap((w) => outcomeOf(w) ?? []) };
    }
    if (name === "state") {
      const states = word.toUpperCase().split(",");
      const unknown = states.find((w) => stateOf(w) === undefined);
      if (unknown !== undefined)
        return { ok: false, why: `state:${unknown}: use IN_PROGRESS, RELEASED, IN_DOUBT, COMPLETED or FORGOTTEN` };
      filter = { ...filter, states: states.flatMap((w) => stateOf(w) ?? []) };
    }
  }
  return finished(filter);
}

function finished(filter: Filter): Typed {
  if (filter.prefix !== "" && filter.consumer === "") return { ok: true, eventId: filter.prefix };
  return { ok: true, filter };
}

/** The filter as the search field shows it: fromTyped reads the same from it. */
export function toTyped(filter: Filter): string {
  return [
    filter.consumer === "" ? "" : `consumer:${filter.consumer}`,
    filter.states.length === 0 ? "" : `state:${filter.states.map(stateWord).join(",")}`,
    filter.outcomes.length === 0 ? "" : `outcome:${filter.outcomes.map(outcomeWord).join(",")}`,
    filter.attempts === 0 ? "" : `attempts:${filter.attempts}`,
    filter.age === "" ? "" : `age:${filter.age}`,
    filter.prefix === "" ? "" : `id:${filter.prefix}`,
  ]
    .filter((word) => word !== "")
    .join(" ");
}
