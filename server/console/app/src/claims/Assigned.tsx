import { useMutation, useQuery } from "@connectrpc/connect-query";
import { Button, Group, SegmentedControl, Text, TextInput } from "@mantine/core";
import { useMemo, useState, type ReactNode } from "react";
import { can } from "../api/session";
import { ChangeForm } from "../app/ChangeForm";
import { ProblemNote } from "../app/ProblemNote";
import { At, Prose } from "../app/Shown";
import { useLive } from "../app/settings";
import { useWho } from "../app/who";
import { ClaimAdminService, type Assignment } from "../gen/warifu/v1/admin_pb";
import { State, type ClaimRecord } from "../gen/warifu/v1/claim_pb";
import { keyOf } from "./Table";

/** Which claims of the queue are shown: all, or by whether somebody looks after them. */
export type Whose = "all" | "nobody" | "somebody";

export function whoseOf(text: unknown): Whose {
  return text === "nobody" || text === "somebody" ? text : "all";
}

/** Who looks after claims, by claim. */
type Assigned = ReadonlyMap<string, Assignment>;

/** Who looks after a claim; an assignment is for the grant that was in doubt then, and for no later one. */
export function assignmentOf(all: Assigned, claim: ClaimRecord): Assignment | undefined {
  const found = all.get(keyOf(claim));
  return claim.state === State.IN_DOUBT && found?.fence === claim.fence ? found : undefined;
}

/** The claims of the queue that are shown. */
export function shownOf(claims: readonly ClaimRecord[], all: Assigned, whose: Whose): readonly ClaimRecord[] {
  if (whose === "all") return claims;
  return claims.filter((claim) => (assignmentOf(all, claim) !== undefined) === (whose === "somebody"));
}

export function useAssigned(enabled: boolean): { all: Assigned; error: unknown; known: boolean; refetch: () => void } {
  const { tenant } = useWho();
  const asked = useQuery(ClaimAdminService.method.listAssignments, { tenant }, { ...useLive(), enabled });
  const { data } = asked;
  const all = useMemo(() => new Map(data?.assignments.map((a) => [keyOf(a), a])), [data]);
  return { all, error: asked.error, known: enabled && data !== undefined, refetch: () => void asked.refetch() };
}

export function WhoseControl({ whose, onWhose }: { readonly whose: Whose; readonly onWhose: (whose: Whose) => void }): ReactNode {
  return (
    <SegmentedControl
      aria-label="Assignment"
      data={[
        { value: "all", label: "All" },
        { value: "nobody", label: "Unassigned" },
        { value: "somebody", label: "Assigned" },
      ]}
      value={whose}
      onChange={(value) => onWhose(whoseOf(value))}
    />
  );
}

/** Says who looks after a claim in doubt, and lets it be somebody else. */
export function LookedAfter({ record, now }: { readonly record: ClaimRecord; readonly now: number }): ReactNode {
  const { session } = useWho();
  const { all, error, known, refetch } = useAssigned(record.state === State.IN_DOUBT);
  // As it was when the form was opened: what has moved on meanwhile is not assigned.
  const [open, setOpen] = useState<ClaimRecord | null>(null);
  const mine = assignmentOf(all, record);
  if (record.state !== State.IN_DOUBT && open === null) return null;
  return (
    <Group gap="xs">
      {error !== null && <ProblemNote error={error} again={refetch} />}
      {known && (
        <Text size="sm">
          {mine === undefined ? (
            "Not assigned."
          ) : (
            <>
              Assigned to <Prose text={mine.assignee} /> since <At at={mine.assignedTime} now={now} />.
            </>
          )}
        </Text>
      )}
      {can(session, "resolve") && (
        <Button size="compact-xs" variant="default" disabled={!known} onClick={() => setOpen(record)}>
          Assign…
        </Button>
      )}
      {open !== null && <Assign record={open} now={mine?.assignee ?? ""} close={() => setOpen(null)} done={refetch} />}
    </Group>
  );
}

interface AssignProps {
  readonly record: ClaimRecord;
  /** Who looks after it now; "": nobody. */
  readonly now: string;
  readonly close: () => void;
  readonly done: () => void;
}

function Assign({ record, now, close, done }: AssignProps): ReactNode {
  const { session, tenant } = useWho();
  const assign = useMutation(ClaimAdminService.method.assignClaim, {
    onSuccess: () => {
      done();
      close();
    },
  });
  const [assignee, setAssignee] = useState(now === "" ? session.person : now);
  const { consumer, eventId, fence } = record;
  return (
    <ChangeForm
      title="Assign claim"
      button={assignee.trim() === "" ? "Unassign" : "Assign"}
      error={assign.error}
      busy={assign.isPending}
      ready={assignee.trim() !== now}
      submit={(reason) => assign.mutate({ tenant, consumer, eventId, expectedFence: fence, assignee: assignee.trim(), reason })}
      close={close}
    >
      <Text size="sm">
        The name appears in the in-doubt queue. It does not affect the claim, and is removed after 30 days or when the claim is
        resolved.
      </Text>
      <TextInput
        label="Assignee"
        description="Leave empty to unassign."
        maxLength={100}
        data-autofocus
        value={assignee}
        onChange={(event) => setAssignee(event.currentTarget.value)}
      />
    </ChangeForm>
  );
}
