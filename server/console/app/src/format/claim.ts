import { OnLeaseLoss, Outcome, ResultOmitted, State, Takeover, type ClaimRecord } from "../gen/warifu/v1/claim_pb";

/** The states that a list can be filtered by, in lifecycle order. */
const states: readonly State[] = [State.IN_PROGRESS, State.RELEASED, State.IN_DOUBT, State.COMPLETED, State.FORGOTTEN];

/** The state's name in URLs and filters, such as "IN_DOUBT". */
export function stateName(state: State): string {
  return State[state];
}

const outcomes: readonly Outcome[] = [Outcome.SUCCEEDED, Outcome.REJECTED];

/** The outcome's name in URLs and filters, such as "REJECTED". */
export function outcomeName(outcome: Outcome): string {
  return Outcome[outcome];
}

export function parseOutcome(name: string): Outcome | undefined {
  return outcomes.find((outcome) => Outcome[outcome] === name);
}

export function parseState(name: string): State | undefined {
  return states.find((state) => State[state] === name);
}

export function stateLabel(state: State): string {
  switch (state) {
    case State.IN_PROGRESS:
      return "In progress";
    case State.RELEASED:
      return "Released";
    case State.IN_DOUBT:
      return "In doubt";
    case State.COMPLETED:
      return "Completed";
    case State.FORGOTTEN:
      return "Forgotten";
    case State.ABSENT:
      return "No record";
    case State.UNSPECIFIED:
      return "Unknown";
  }
}

/** The label and colour of a record's state. A failed attempt keeps its lease, but is no longer in progress. */
export function stateBadge(r: ClaimRecord | undefined): { label: string; color: string } {
  const state = r?.state ?? State.ABSENT;
  return r?.failed === true ? { label: "Failed", color: "orange" } : { label: stateLabel(state), color: stateColor(state) };
}

/** Returns a Mantine colour name that is readable in both the light and the dark theme. */
function stateColor(state: State): string {
  switch (state) {
    case State.IN_PROGRESS:
      return "blue";
    case State.RELEASED:
      return "cyan";
    case State.IN_DOUBT:
      return "red";
    case State.COMPLETED:
      return "green";
    case State.FORGOTTEN:
    case State.ABSENT:
    case State.UNSPECIFIED:
      return "gray";
  }
}

export function takeoverLabel(t: Takeover): string {
  switch (t) {
    case Takeover.LEASE_LAPSED:
      return "took over after a lease expired";
    case Takeover.RELEASED:
      return "granted after a release";
    case Takeover.UNSPECIFIED:
      return "no takeover";
  }
}

export function leaseLossLabel(l: OnLeaseLoss): string {
  switch (l) {
    case OnLeaseLoss.REGRANT:
      return "REGRANT: the next claim is granted";
    case OnLeaseLoss.HOLD:
      return "HOLD: an operator decides";
    case OnLeaseLoss.UNSPECIFIED:
      return "–";
  }
}

export function outcomeLabel(o: Outcome): string {
  switch (o) {
    case Outcome.SUCCEEDED:
      return "Succeeded";
    case Outcome.REJECTED:
      return "Rejected";
    case Outcome.UNSPECIFIED:
      return "–";
  }
}

/** Explains why a result was omitted. Returns undefined if it was not. */
export function omittedLabel(o: ResultOmitted): string | undefined {
  switch (o) {
    case ResultOmitted.UNSPECIFIED:
      return undefined;
    case ResultOmitted.TOO_LARGE:
      return "it was larger than the consumer's limit";
    case ResultOmitted.SHREDDED:
      return "its encryption key was destroyed";
    case ResultOmitted.BATCH_BUDGET:
      return "it exceeded the batch's size limit; look up the event by itself";
    case ResultOmitted.STORE_FULL:
      return "the store was full";
    case ResultOmitted.UNREADABLE:
      return "the server lacks the key to decrypt it";
    case ResultOmitted.UNPROTECTED:
      return "the run was unprotected and its result was not reported";
  }
}

/** The labels and values of a claim's description, without the empty ones. */
export function descriptionFields(claim: { readonly operation: string; readonly reference: string }): [string, string][] {
  return Object.entries({ Operation: claim.operation, Reference: claim.reference }).filter(([, text]) => text !== "");
}
