import { Alert, Button, Group, Modal, Progress, Stack, Text, Textarea } from "@mantine/core";
import { useState, type ReactNode } from "react";
import { useNow } from "../app/useNow";
import { lockWhileBusy } from "../components/ChangeForm";
import { ignoreDoubleClick } from "../components/double-click";
import { ErrorAlert } from "../components/ErrorAlert";
import { EscapedCode } from "../components/formatted-text";
import { State, type ClaimRecord } from "../gen/warifu/v1/claim_pb";
import { formatCount, plural } from "../format/numbers-and-bytes";
import { outcomeName, stateLabel } from "../format/claim";
import { type BulkActionName, statesFor } from "./bulk-requests";
import { type Filter } from "./filter";
import { canRetry } from "./progress";
import { SkipSteps } from "./SkipSteps";
import { type BulkRequest, type BulkState, describeProgress, useBulkAction } from "./useBulkAction";

const labels: Readonly<Record<BulkActionName, string>> = { resolve: "Resolve all", retry: "Retry all", forget: "Forget all" };

const warnings: Readonly<Record<BulkActionName, string>> = {
  resolve: "Each event counts as succeeded, with an empty result. An event that did not take effect will never run.",
  retry:
    "Each event is granted to its next claim, and its crashes and retry schedule are cleared. " +
    "An event that already took effect will take effect twice.",
  forget: "Each event runs again if it is redelivered.",
};

/** The server retries a released claim only if it has crashes or a schedule. */
const statesByAction: Readonly<Record<BulkActionName, readonly State[]>> = {
  resolve: [State.IN_DOUBT],
  retry: [State.IN_DOUBT, State.RELEASED],
  forget: [State.IN_DOUBT, State.COMPLETED, State.RELEASED],
};

function allowedStates(action: BulkActionName): readonly State[] {
  return statesByAction[action];
}

function titleOf(action: BulkActionName, selected: number): string {
  return `${labels[action]} ${selected > 0 ? `${formatCount(selected)} selected` : "that match"}`;
}

interface BulkActionsProps {
  readonly filter: Filter;
  readonly selected: ReadonlyMap<string, ClaimRecord>;
  readonly done: () => void;
}

/** Resolves, retries or forgets the selected claims, or all claims that match the filter if none is selected. */
export function BulkActions({ filter, selected, done }: BulkActionsProps): ReactNode {
  const [request, setRequest] = useState<BulkRequest | null>(null);
  const now = useNow();
  const hasSelection = selected.size > 0;
  const actions = (["resolve", "retry", "forget"] as const).filter((a) =>
    hasSelection
      ? [...selected.values()].every((c) => (a === "retry" ? canRetry(c, now) : allowedStates(a).includes(c.state)))
      : filter.consumer !== "" && statesFor(a, filter, allowedStates).length > 0,
  );
  const open = (action: BulkActionName): void =>
    setRequest({ action, filter, states: statesFor(action, filter, allowedStates), selected: [...selected.values()] });
  const close = (started: boolean): void => {
    setRequest(null);
    if (started) done(); // clears the selection, even if the action did not finish
  };
  return (
    <Group gap="xs">
      {!hasSelection && filter.consumer === "" && (
        <Text size="xs" c="dimmed">
          Select claims or filter by consumer for bulk actions.
        </Text>
      )}
      {actions.map((a) => (
        <Button key={a} size="xs" variant="light" color={a === "forget" ? "red" : "blue"} onClick={() => open(a)}>
          {titleOf(a, selected.size)}…
        </Button>
      ))}
      {request !== null && <BulkDialog request={request} onClose={close} />}
    </Group>
  );
}

interface BulkDialogProps {
  readonly request: BulkRequest;
  readonly onClose: (started: boolean) => void;
}

function BulkDialog({ request, onClose }: BulkDialogProps): ReactNode {
  const { action } = request;
  const { state, start, stop } = useBulkAction(request);
  const [reason, setReason] = useState("");
  const [skipSteps, setSkipSteps] = useState(false);
  const halfDone = action === "resolve" && state.stage === "confirming" ? state.target.halfDone : 0;
  const running = state.stage === "running";
  const close = (): void => onClose(state.stage === "ended");
  return (
    <Modal opened onClose={close} title={titleOf(action, request.selected.length)} {...lockWhileBusy(running)}>
      <Stack>
        <Status request={request} state={state} />
        {state.stage === "confirming" && state.target.count > 0 && (
          <>
            <Alert color={action === "forget" ? "red" : "yellow"}>{warnings[action]}</Alert>
            {halfDone > 0 && (
              <SkipSteps subject={`${formatCount(halfDone)} ${halfDone === 1 ? "is" : "are"}`} checked={skipSteps} onChange={setSkipSteps} />
            )}
            <Textarea
              label="Reason"
              required
              value={reason}
              maxLength={1000}
              autosize
              minRows={2}
              onChange={(e) => setReason(e.currentTarget.value)}
            />
          </>
        )}
        {state.stage !== "confirming" && state.error !== null && <ErrorAlert error={state.error} />}
        <Group justify="flex-end">
          <Button variant="default" onClick={running ? stop : close}>
            {running ? "Stop" : "Close"}
          </Button>
          {state.stage === "confirming" && (
            <Button
              color={action === "forget" ? "red" : "blue"}
              disabled={reason.trim() === "" || (halfDone > 0 && !skipSteps)}
              onClick={() => {
                ignoreDoubleClick();
                void start(state.target, reason);
              }}
            >
              {labels[action]}
            </Button>
          )}
        </Group>
      </Stack>
    </Modal>
  );
}

function Status({ request, state }: { readonly request: BulkRequest; readonly state: BulkState }): ReactNode {
  if (state.stage === "counting") {
    const { matched, scanned, error } = state;
    if (error !== null) return null;
    return (
      <Text>
        Counting… {formatCount(matched)} so far.
        {scanned > matched && ` Searched about ${formatCount(scanned)} records. An ID prefix narrows the search.`}
      </Text>
    );
  }
  const { filter, states, selected } = request;
  const { count, more } = state.target;
  return (
    <>
      <Text>
        {plural(count, "claim")} of {filter.consumer === "" ? "any consumer" : <EscapedCode text={filter.consumer} />}
        {selected.length === 0 && <FilterSummary filter={filter} states={states} />}.
      </Text>
      {more && <Alert color="yellow">More claims may match. Repeat the action for those.</Alert>}
      {count === 0 && <Alert color="yellow">Nothing matched, so nothing was changed.</Alert>}
      {state.stage !== "confirming" && (
        <>
          <Progress value={(100 * (state.tally.changed + state.tally.skipped)) / count} aria-label="Progress" />
          <Text aria-live="polite">{describeProgress(state)}</Text>
        </>
      )}
    </>
  );
}

/** Describes the filter as the end of a sentence, such as " that are in doubt, had at least 2 attempts". */
function FilterSummary({ filter, states }: { readonly filter: Filter; readonly states: readonly State[] }): ReactNode {
  return (
    <>
      {` that are ${states.map(stateLabel).join(" or ").toLowerCase()}`}
      {filter.outcomes.length > 0 && `, have the outcome ${filter.outcomes.map(outcomeName).join(" or ")}`}
      {filter.attempts > 0 && `, had at least ${plural(filter.attempts, "attempt")}`}
      {filter.age !== "" && `, were first claimed at least ${filter.age} ago`}
      {filter.prefix !== "" && (
        <>
          , with IDs that start with <EscapedCode text={filter.prefix} />
        </>
      )}
    </>
  );
}
