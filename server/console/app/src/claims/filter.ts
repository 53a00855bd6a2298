import { type Outcome, type State } from "../gen/warifu/v1/claim_pb";
import { parseOutcome, outcomeName, parseState, stateName } from "../format/claim";
import { parseSeconds } from "../format/time";

/** The filter of a claims list. It is stored in the URL, so that links can be shared. */
export interface Filter {
  readonly consumer: string;
  readonly prefix: string;
  readonly states: readonly State[];
  /** The minimum time since the first claim, such as "5m" or "2h". Empty for any age. */
  readonly age: string;
  /** Only completed claims with these outcomes; all claims when empty. */
  readonly outcomes: readonly Outcome[];
  /** The minimum number of attempts, or 0 for any. */
  readonly attempts: number;
}

/** A Filter encoded as URL parameters. An absent parameter matches every claim. */
export interface Search {
  readonly consumer?: string;
  readonly prefix?: string;
  readonly state?: string;
  readonly age?: string;
  readonly outcome?: string;
  readonly attempts?: number;
  /** The invalid parameters of the original URL, kept so that the view can warn that it ignored them. */
  readonly unread?: string;
}

export const emptyFilter: Filter = { consumer: "", prefix: "", states: [], age: "", outcomes: [], attempts: 0 };

function parseAttempts(word: string): number | undefined {
  return /^[1-9]\d{0,8}$/.test(word) ? Number(word) : undefined;
}

function text(x: unknown): string {
  return typeof x === "string" ? x : typeof x === "number" ? String(x) : "";
}

/** Builds a filter from URL parameters, ignoring invalid ones. */
export function fromSearch(search: Readonly<Record<string, unknown>>): Filter {
  const words = text(search["state"]).split(",");
  const consumer = text(search["consumer"]);
  return {
    consumer,
    // An event ID prefix requires a consumer, because the store orders claims by consumer and then by event ID.
    prefix: consumer === "" ? "" : text(search["prefix"]),
    states: words.flatMap((word) => parseState(word) ?? []),
    age: parseSeconds(text(search["age"])) === undefined ? "" : text(search["age"]).replaceAll(" ", ""),
    outcomes: text(search["outcome"])
      .split(",")
      .flatMap((word) => parseOutcome(word) ?? []),
    attempts: parseAttempts(text(search["attempts"])) ?? 0,
  };
}

/** Lists the parameters that fromSearch ignores, such as "state=DUBIOUS". */
export function invalidParams(search: Readonly<Record<string, unknown>>): string {
  const param = (name: string): string => text(search[name]);
  const words = (name: string): string[] =>
    param(name)
      .split(",")
      .filter((word) => word !== "");
  const invalid = {
    state: words("state").some((word) => parseState(word) === undefined),
    outcome: words("outcome").some((word) => parseOutcome(word) === undefined),
    age: param("age") !== "" && parseSeconds(param("age")) === undefined,
    attempts: param("attempts") !== "" && parseAttempts(param("attempts")) === undefined,
    prefix: param("prefix") !== "" && param("consumer") === "",
  };
  return Object.entries(invalid)
    .flatMap(([name, isInvalid]) => (isInvalid ? [`${name}=${param(name)}`] : []))
    .join(" ");
}

export function toSearch(filter: Filter): Search {
  return {
    ...(filter.consumer === "" ? {} : { consumer: filter.consumer }),
    ...(filter.prefix === "" || filter.consumer === "" ? {} : { prefix: filter.prefix }),
    ...(filter.states.length === 0 ? {} : { state: filter.states.map(stateName).join(",") }),
    ...(filter.age === "" ? {} : { age: filter.age }),
    ...(filter.outcomes.length === 0 ? {} : { outcome: filter.outcomes.map(outcomeName).join(",") }),
    ...(filter.attempts === 0 ? {} : { attempts: filter.attempts }),
  };
}

/** Converts a filter to API request fields. The caller adds the states. */
export function toRequest(filter: Filter): {
  consumer: string;
  eventIdPrefix: string;
  outcomes: Outcome[];
  attemptsMin: number;
  ageMin?: { seconds: bigint };
} {
  const age = parseSeconds(filter.age);
  return {
    consumer: filter.consumer,
    eventIdPrefix: filter.prefix,
    outcomes: [...filter.outcomes],
    attemptsMin: filter.attempts,
    ...(age === undefined ? {} : { ageMin: { seconds: BigInt(age) } }),
  };
}

/** The parsed search field: a filter, one event to look up across consumers, or an error. */
type ParsedInput =
  | { readonly ok: true; readonly filter: Filter }
  | { readonly ok: true; readonly eventId: string }
  | { readonly ok: false; readonly error: string };

const keyword = /^(consumer|state|age|outcome|attempts|id):/;

/**
 * Reads the search field: `consumer:orders state:COMPLETED outcome:REJECTED attempts:2 age:2h id:order-17`.
 * `id:` takes the rest of the text, because an ID may hold anything. Text without a leading keyword is an event ID.
 */
export function parseFilter(input: string): ParsedInput {
  if (input.trim() !== "" && !keyword.test(input.trimStart())) return { ok: true, eventId: input };
  let rest = input.trimStart();
  let filter: Filter = emptyFilter;
  while (rest.trim() !== "") {
    const match = keyword.exec(rest);
    if (match === null) {
      return {
        ok: false,
        error: `“${rest.split(/\s/)[0] ?? ""}” needs a keyword: consumer:, state:, outcome:, attempts:, age: or id:`,
      };
    }
    const name = match[1];
    rest = rest.slice(match[0].length);
    if (name === "id") return filterOrEventId({ ...filter, prefix: rest });
    const word = /^\S*/.exec(rest)?.[0] ?? "";
    rest = rest.slice(word.length).trimStart();
    if (name === "consumer") filter = { ...filter, consumer: word };
    if (name === "age") {
      if (parseSeconds(word) === undefined) return { ok: false, error: `age:${word}: use a number with s, m, h or d, such as 2h` };
      filter = { ...filter, age: word };
    }
    if (name === "attempts") {
      const attempts = parseAttempts(word);
      if (attempts === undefined) return { ok: false, error: `attempts:${word}: use a positive number, such as 2` };
      filter = { ...filter, attempts };
    }
    if (name === "outcome") {
      const outcomes = word.toUpperCase().split(",");
      const unknown = outcomes.find((w) => parseOutcome(w) === undefined);
      if (unknown !== undefined) return { ok: false, error: `outcome:${unknown}: use SUCCEEDED or REJECTED` };
      filter = { ...filter, outcomes: outcomes.flatMap((w) => parseOutcome(w) ?? []) };
    }
    if (name === "state") {
      const states = word.toUpperCase().split(",");
      const unknown = states.find((w) => parseState(w) === undefined);
      if (unknown !== undefined)
        return { ok: false, error: `state:${unknown}: use IN_PROGRESS, RELEASED, IN_DOUBT, COMPLETED or FORGOTTEN` };
      filter = { ...filter, states: states.flatMap((w) => parseState(w) ?? []) };
    }
  }
  return filterOrEventId(filter);
}

function filterOrEventId(filter: Filter): ParsedInput {
  if (filter.prefix !== "" && filter.consumer === "") return { ok: true, eventId: filter.prefix };
  return { ok: true, filter };
}

/** Formats a filter for the search field. It is the inverse of parseFilter. */
export function formatFilter(filter: Filter): string {
  return [
    filter.consumer === "" ? "" : `consumer:${filter.consumer}`,
    filter.states.length === 0 ? "" : `state:${filter.states.map(stateName).join(",")}`,
    filter.outcomes.length === 0 ? "" : `outcome:${filter.outcomes.map(outcomeName).join(",")}`,
    filter.attempts === 0 ? "" : `attempts:${filter.attempts}`,
    filter.age === "" ? "" : `age:${filter.age}`,
    filter.prefix === "" ? "" : `id:${filter.prefix}`,
  ]
    .filter((word) => word !== "")
    .join(" ");
}
