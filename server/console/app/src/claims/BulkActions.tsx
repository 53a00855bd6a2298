import { createClient } from "@connectrpc/connect";
import { useTransport } from "@connectrpc/connect-query";
import { Alert, Button, Group, Modal, Progress, Stack, Text, Textarea } from "@mantine/core";
import { useEffect, useRef, useState, type ReactNode } from "react";
import { ErrorAlert } from "../components/ErrorAlert";
import { EscapedCode } from "../components/formatted-text";
import { useAuth } from "../app/auth-context";
import { ClaimAdminService } from "../gen/warifu/v1/admin_pb";
import { State, type ClaimRecord } from "../gen/warifu/v1/claim_pb";
import { formatCount, plural } from "../format/numbers-and-bytes";
import { outcomeName, stateLabel } from "../format/claim";
import { applyToFilter, type BulkActionName, emptyTally, statesFor, type Tally, applyToSelection } from "./bulk-requests";
import { type Filter } from "./filter";
import { useClaimsChanged } from "./useClaimsChanged";

const labels: Readonly<Record<BulkActionName, string>> = { resolve: "Resolve all", retry: "Retry all", forget: "Forget all" };

const warnings: Readonly<Record<BulkActionName, string>> = {
  resolve: "Each event counts as succeeded, with an empty result. An event that did not take effect will never run.",
  retry: "Each event is granted to its next claim. An event that already took effect will take effect twice.",
  forget: "Each event runs again if it is redelivered.",
};

function allowedStates(action: BulkActionName): readonly State[] {
  return action === "forget" ? [State.IN_DOUBT, State.COMPLETED, State.RELEASED] : [State.IN_DOUBT];
}

interface BulkActionsProps {
  readonly filter: Filter;
  readonly selected: ReadonlyMap<string, ClaimRecord>;
  readonly done: () => void;
}

/** Resolves, retries or forgets the selected claims, or all claims that match the filter if none is selected. */
export function BulkActions({ filter, selected, done }: BulkActionsProps): ReactNode {
  const [action, setAction] = useState<BulkActionName | null>(null);
  // Once an action has started, closing the dialog must clear the selection, even if the action did not finish.
  const [started, setStarted] = useState(false);
  const hasSelection = selected.size > 0;
  const actions = (["resolve", "retry", "forget"] as const).filter((a) =>
    hasSelection
      ? [...selected.values()].every((c) => allowedStates(a).includes(c.state))
      : filter.consumer !== "" && statesFor(a, filter, allowedStates).length > 0,
  );
  const close = (): void => {
    setAction(null);
    if (started) done();
    setStarted(false);
  };
  const targetLabel = hasSelection ? `${formatCount(selected.size)} selected` : "that match";
  return (
    <Group gap="xs">
      {!hasSelection && filter.consumer === "" && (
        <Text size="xs" c="dimmed">
          Select claims or filter by consumer for bulk actions.
        </Text>
      )}
      {actions.map((a) => (
        <Button key={a} size="xs" variant="light" color={a === "forget" ? "red" : "blue"} onClick={() => setAction(a)}>
          {labels[a]} {targetLabel}…
        </Button>
      ))}
      <Modal opened={action !== null} onClose={close} title={action === null ? "" : `${labels[action]} ${targetLabel}`}>
        {action !== null && (
          <BulkForm
            action={action}
            filter={filter}
            claims={[...selected.values()]}
            close={close}
            onStart={() => setStarted(true)}
          />
        )}
      </Modal>
    </Group>
  );
}

interface BulkFormProps {
  readonly action: BulkActionName;
  readonly filter: Filter;
  readonly claims: readonly ClaimRecord[];
  readonly close: () => void;
  /** Called before the first claim is changed. */
  readonly onStart: () => void;
}

type Stage = "counting" | "confirming" | "running" | "done";

function BulkForm({ action, filter, claims, close, onStart }: BulkFormProps): ReactNode {
  const { tenant } = useAuth();
  const transport = useTransport();
  const [stage, setStage] = useState<Stage>(claims.length > 0 ? "confirming" : "counting");
  const [found, setFound] = useState<Tally>({ ...emptyTally, matched: claims.length });
  const [tally, setTally] = useState<Tally>(emptyTally);
  const [scanned, setScanned] = useState(0);
  const [reason, setReason] = useState("");
  const [error, setError] = useState<unknown>(null);
  const states = statesFor(action, filter, allowedStates);
  const claimsChanged = useClaimsChanged();
  const stop = useRef(new AbortController());

  useEffect(() => {
    const controller = new AbortController();
    stop.current = controller;
    if (claims.length === 0) {
      const admin = createClient(ClaimAdminService, transport);
      const counted = (sum: Tally, records: number): void => {
        setFound(sum);
        setScanned(records);
      };
      applyToFilter(admin, { tenant, filter, states, action, reason: "count", dryRun: true }, controller.signal, counted).then(
        () => setStage("confirming"),
        (err: unknown) => !controller.signal.aborted && setError(err),
      );
    }
    return () => controller.abort();
    // Count once, on mount. The selection and the filter do not change while the dialog is open.
    // eslint-disable-next-line react-hooks/exhaustive-deps
  }, []);

  const start = (): void => {
    setStage("running");
    onStart();
    const admin = createClient(ClaimAdminService, transport);
    const { signal } = stop.current;
    const run =
      claims.length > 0
        ? applyToSelection(admin, { tenant, claims, action, reason }, signal, setTally)
        : applyToFilter(admin, { tenant, filter, states, action, reason, dryRun: false }, signal, setTally);
    run.finally(claimsChanged).then(
      () => setStage("done"),
      (err: unknown) => {
        if (!signal.aborted) setError(err);
      },
    );
  };
  const handled = tally.changed + tally.skipped;
  return (
    <Stack>
      {stage === "counting" && error === null && (
        <Text>
          Counting… {formatCount(found.matched)} so far.
          {scanned > found.matched && ` Searched about ${formatCount(scanned)} records. An ID prefix narrows the search.`}
        </Text>
      )}
      {stage !== "counting" && (
        <Text>
          {plural(found.matched, "claim")} of{" "}
          {filter.consumer === "" ? "any consumer" : <EscapedCode text={filter.consumer} />}
          {claims.length === 0 && <FilterSummary filter={filter} states={states} />}.
        </Text>
      )}
      {stage === "confirming" && (
        <>
          <Alert color={action === "forget" ? "red" : "yellow"}>{warnings[action]}</Alert>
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
      {(stage === "running" || stage === "done") && (
        <>
          <Progress value={found.matched === 0 ? 100 : Math.min(100, (100 * handled) / found.matched)} aria-label="Progress" />
          <Text aria-live="polite">
            {formatCount(tally.changed)} changed
            {tally.skipped > 0 && `, ${formatCount(tally.skipped)} skipped because they changed in the meantime`}.
          </Text>
        </>
      )}
      {(stage === "done" ? handled === 0 : stage === "confirming" && found.matched === 0) && (
        <Alert color="yellow">Nothing matched, so nothing was changed.</Alert>
      )}
      {error !== null && <ErrorAlert error={error} />}
      <Group justify="flex-end">
        <Button variant="default" onClick={close}>
          {stage === "running" && error === null ? "Stop" : "Close"}
        </Button>
        {stage === "confirming" && (
          <Button
            color={action === "forget" ? "red" : "blue"}
            disabled={reason.trim() === "" || found.matched === 0}
            onClick={start}
          >
            {labels[action]}
          </Button>
        )}
      </Group>
    </Stack>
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
