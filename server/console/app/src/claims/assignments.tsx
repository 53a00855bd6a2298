import { useMutation, useQuery } from "@connectrpc/connect-query";
import { Button, Group, SegmentedControl, Text, TextInput } from "@mantine/core";
import { useMemo, useState, type ReactNode } from "react";
import { hasScope } from "../api/session";
import { ChangeForm } from "../components/ChangeForm";
import { ErrorAlert } from "../components/ErrorAlert";
import { DateTime, EscapedText } from "../components/formatted-text";
import { useAutoRefresh } from "../app/settings";
import { useAuth } from "../app/auth-context";
import { ClaimAdminService, type Assignment } from "../gen/warifu/v1/admin_pb";
import { State, type ClaimRecord } from "../gen/warifu/v1/claim_pb";
import { claimKey } from "./ClaimsTable";

/** Filters the in-doubt queue: "nobody" means unassigned and "somebody" means assigned. The values appear in URLs. */
export type AssignmentFilter = "all" | "nobody" | "somebody";

export function parseAssignmentFilter(text: unknown): AssignmentFilter {
  return text === "nobody" || text === "somebody" ? text : "all";
}

/** Assignments by claimKey. */
type Assignments = ReadonlyMap<string, Assignment>;

/** Returns the claim's assignment. An assignment applies only while the same attempt (fencing token) is in doubt. */
export function assignmentOf(byClaim: Assignments, claim: ClaimRecord): Assignment | undefined {
  const found = byClaim.get(claimKey(claim));
  return claim.state === State.IN_DOUBT && found?.fence === claim.fence ? found : undefined;
}

export function filterByAssignment(
  claims: readonly ClaimRecord[],
  byClaim: Assignments,
  assignment: AssignmentFilter,
): readonly ClaimRecord[] {
  if (assignment === "all") return claims;
  return claims.filter((claim) => (assignmentOf(byClaim, claim) !== undefined) === (assignment === "somebody"));
}

export function useAssignments(enabled: boolean): { byClaim: Assignments; error: unknown; loaded: boolean; refetch: () => void } {
  const { tenant } = useAuth();
  const query = useQuery(ClaimAdminService.method.listAssignments, { tenant }, { ...useAutoRefresh(), enabled });
  const { data } = query;
  const byClaim = useMemo(() => new Map(data?.assignments.map((a) => [claimKey(a), a])), [data]);
  return { byClaim, error: query.error, loaded: enabled && data !== undefined, refetch: () => void query.refetch() };
}

export interface AssignmentFilterProps {
  readonly assignment: AssignmentFilter;
  readonly onAssignmentChange: (assignment: AssignmentFilter) => void;
}

export function AssignmentFilterControl({ assignment, onAssignmentChange }: AssignmentFilterProps): ReactNode {
  return (
    <SegmentedControl
      aria-label="Assignment"
      data={[
        { value: "all", label: "All" },
        { value: "nobody", label: "Unassigned" },
        { value: "somebody", label: "Assigned" },
      ]}
      value={assignment}
      onChange={(value) => onAssignmentChange(parseAssignmentFilter(value))}
    />
  );
}

/** Shows the assignee of an in-doubt claim, with a button to change it. */
export function ClaimAssignee({ record, now }: { readonly record: ClaimRecord; readonly now: number }): ReactNode {
  const { session } = useAuth();
  const { byClaim, error, loaded, refetch } = useAssignments(record.state === State.IN_DOUBT);
  // Snapshot the record when the dialog opens, so that a later attempt is not assigned by mistake.
  const [open, setOpen] = useState<ClaimRecord | null>(null);
  const assignment = assignmentOf(byClaim, record);
  if (record.state !== State.IN_DOUBT && open === null) return null;
  return (
    <Group gap="xs">
      {error !== null && <ErrorAlert error={error} onRetry={refetch} />}
      {loaded && (
        <Text size="sm">
          {assignment === undefined ? (
            "Not assigned."
          ) : (
            <>
              Assigned to <EscapedText text={assignment.assignee} /> since <DateTime at={assignment.assignedTime} now={now} />.
            </>
          )}
        </Text>
      )}
      {hasScope(session, "resolve") && (
        <Button size="compact-xs" variant="default" disabled={!loaded} onClick={() => setOpen(record)}>
          Assign…
        </Button>
      )}
      {open !== null && (
        <AssignDialog record={open} currentAssignee={assignment?.assignee ?? ""} close={() => setOpen(null)} done={refetch} />
      )}
    </Group>
  );
}

interface AssignDialogProps {
  readonly record: ClaimRecord;
  /** Empty if the claim is unassigned. */
  readonly currentAssignee: string;
  readonly close: () => void;
  readonly done: () => void;
}

function AssignDialog({ record, currentAssignee, close, done }: AssignDialogProps): ReactNode {
  const { session, tenant } = useAuth();
  const assign = useMutation(ClaimAdminService.method.assignClaim, {
    onSuccess: () => {
      done();
      close();
    },
  });
  const [assignee, setAssignee] = useState(currentAssignee === "" ? session.person : currentAssignee);
  const { consumer, eventId, fence } = record;
  return (
    <ChangeForm
      title="Assign claim"
      button={assignee.trim() === "" ? "Unassign" : "Assign"}
      error={assign.error}
      busy={assign.isPending}
      ready={assignee.trim() !== currentAssignee}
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
