import { createClient } from "@connectrpc/connect";
import { useTransport } from "@connectrpc/connect-query";
import { Alert, Button, Group, Modal, Progress, Stack, Text, Textarea } from "@mantine/core";
import { useEffect, useRef, useState, type ReactNode } from "react";
import { ProblemNote } from "../app/ProblemNote";
import { Foreign } from "../app/Shown";
import { useWho } from "../app/who";
import { ClaimAdminService } from "../gen/warifu/v1/admin_pb";
import { State, type ClaimRecord } from "../gen/warifu/v1/claim_pb";
import { count } from "../words/bytes";
import { outcomeWord, stateLabel } from "../words/claim";
import { byFilter, type BulkDeed, nothing, statesFor, type Tally, toChosen } from "./many";
import { type Filter } from "./filter";

const labels: Readonly<Record<BulkDeed, string>> = { retry: "Retry all", forget: "Forget all" };

function possible(deed: BulkDeed): readonly State[] {
  return deed === "retry" ? [State.IN_DOUBT] : [State.IN_DOUBT, State.COMPLETED, State.RELEASED];
}

interface BulkProps {
  readonly filter: Filter;
  readonly chosen: ReadonlyMap<string, ClaimRecord>;
  readonly done: () => void;
}

/** Acts on all that were chosen, or else on all that the filter finds, counted first. */
export function Bulk({ filter, chosen, done }: BulkProps): ReactNode {
  const [deed, setDeed] = useState<BulkDeed | null>(null);
  // However the dialogue is left, what has changed by then is to be seen in the list.
  const [acted, setActed] = useState(false);
  const some = chosen.size > 0;
  const deeds = (["retry", "forget"] as const).filter((d) =>
    some
      ? [...chosen.values()].every((c) => possible(d).includes(c.state))
      : filter.consumer !== "" && statesFor(d, filter, possible).length > 0,
  );
  const close = (): void => {
    setDeed(null);
    if (acted) done();
    setActed(false);
  };
  const which = some ? `${count(chosen.size)} selected` : "that match";
  return (
    <Group gap="xs">
      {!some && filter.consumer === "" && (
        <Text size="xs" c="dimmed">
          Select claims or filter by consumer for bulk actions.
        </Text>
      )}
      {deeds.map((d) => (
        <Button key={d} size="xs" variant="light" color={d === "forget" ? "red" : "blue"} onClick={() => setDeed(d)}>
          {labels[d]} {which}…
        </Button>
      ))}
      <Modal opened={deed !== null} onClose={close} title={deed === null ? "" : `${labels[deed]} ${which}`}>
        {deed !== null && (
          <Run deed={deed} filter={filter} claims={[...chosen.values()]} close={close} acts={() => setActed(true)} />
        )}
      </Modal>
    </Group>
  );
}

interface RunProps {
  readonly deed: BulkDeed;
  readonly filter: Filter;
  readonly claims: readonly ClaimRecord[];
  readonly close: () => void;
  /** Called when something begins to change. */
  readonly acts: () => void;
}

type Stage = "counting" | "asking" | "acting" | "done";

function Run({ deed, filter, claims, close, acts }: RunProps): ReactNode {
  const { tenant } = useWho();
  const transport = useTransport();
  const [stage, setStage] = useState<Stage>(claims.length > 0 ? "asking" : "counting");
  const [found, setFound] = useState<Tally>({ ...nothing, matched: claims.length });
  const [tally, setTally] = useState<Tally>(nothing);
  const [reason, setReason] = useState("");
  const [error, setError] = useState<unknown>(null);
  const states = statesFor(deed, filter, possible);
  const stop = useRef(new AbortController());

  useEffect(() => {
    const controller = new AbortController();
    stop.current = controller;
    if (claims.length === 0) {
      const admin = createClient(ClaimAdminService, transport);
      byFilter(admin, { tenant, filter, states, deed, reason: "count", dryRun: true }, controller.signal, setFound).then(
        () => setStage("asking"),
        (err: unknown) => !controller.signal.aborted && setError(err),
      );
    }
    return () => controller.abort();
    // It counts once, when it opens: what is chosen and filtered does not change meanwhile.
    // eslint-disable-next-line react-hooks/exhaustive-deps
  }, []);

  const act = (): void => {
    setStage("acting");
    acts();
    const admin = createClient(ClaimAdminService, transport);
    const { signal } = stop.current;
    const acting =
      claims.length > 0
        ? toChosen(admin, { tenant, claims, deed, reason }, signal, setTally)
        : byFilter(admin, { tenant, filter, states, deed, reason, dryRun: false }, signal, setTally);
    acting.then(
      () => setStage("done"),
      (err: unknown) => {
        if (!signal.aborted) setError(err);
      },
    );
  };
  const handled = tally.changed + tally.movedOn;
  return (
    <Stack>
      {stage === "counting" && error === null && <Text>Counting… {count(found.matched)} so far.</Text>}
      {stage !== "counting" && (
        <Text>
          {count(found.matched)} claims of {filter.consumer === "" ? "several consumers" : <Foreign text={filter.consumer} />}
          {claims.length === 0 && <Matching filter={filter} states={states} />}.
        </Text>
      )}
      {stage === "asking" && (
        <>
          <Alert color={deed === "forget" ? "red" : "yellow"}>
            {deed === "forget"
              ? "Each event runs again if it is redelivered."
              : "Each event is granted to its next claim. An event that already took effect will take effect twice."}
          </Alert>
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
      {(stage === "acting" || stage === "done") && (
        <>
          <Progress value={found.matched === 0 ? 100 : Math.min(100, (100 * handled) / found.matched)} aria-label="Progress" />
          <Text aria-live="polite">
            {count(tally.changed)} changed
            {tally.movedOn > 0 && `, ${count(tally.movedOn)} skipped because they changed in the meantime`}.
          </Text>
        </>
      )}
      {error !== null && <ProblemNote error={error} />}
      <Group justify="flex-end">
        <Button variant="default" onClick={close}>
          {stage === "acting" && error === null ? "Stop" : "Close"}
        </Button>
        {stage === "asking" && (
          <Button color={deed === "forget" ? "red" : "blue"} disabled={reason.trim() === "" || found.matched === 0} onClick={act}>
            {labels[deed]}
          </Button>
        )}
      </Group>
    </Stack>
  );
}

/** What claims have in common that a filter finds, in words. */
function Matching({ filter, states }: { readonly filter: Filter; readonly states: readonly State[] }): ReactNode {
  return (
    <>
      {` that are ${states.map(stateLabel).join(" or ").toLowerCase()}`}
      {filter.outcomes.length > 0 && `, have the outcome ${filter.outcomes.map(outcomeWord).join(" or ")}`}
      {filter.attempts > 0 && `, had at least ${filter.attempts} attempts`}
      {filter.age !== "" && `, were first claimed at least ${filter.age} ago`}
      {filter.prefix !== "" && (
        <>
          , with IDs that start with <Foreign text={filter.prefix} />
        </>
      )}
    </>
  );
}
