import { useMutation } from "@connectrpc/connect-query";
import { TextInput } from "@mantine/core";
import { useState, type ReactNode } from "react";
import { changeMetadata, useChangeId } from "../api/change-metadata";
import { ChangeForm } from "../components/ChangeForm";
import { useAuth } from "../app/auth-context";
import { FindingState, TenantAdminService, type Finding } from "../gen/warifu/v1/admin_pb";
import { kindOf } from "./kinds";

export type FindingAction = "assign" | "resolve" | "reopen";

const targetStates: Readonly<Record<FindingAction, FindingState>> = {
  assign: FindingState.ASSIGNED,
  resolve: FindingState.RESOLVED,
  reopen: FindingState.OPEN,
};
const titles: Readonly<Record<FindingAction, string>> = { assign: "Assign", resolve: "Resolve", reopen: "Reopen" };

export function UpdateFinding({
  finding,
  action,
  close,
  done,
}: {
  readonly finding: Finding;
  readonly action: FindingAction;
  readonly close: () => void;
  readonly done: () => void;
}): ReactNode {
  const { tenant } = useAuth();
  const update = useMutation(TenantAdminService.method.updateFinding, {
    onSuccess: () => {
      done();
      close();
    },
  });
  const changeId = useChangeId();
  const [assignee, setAssignee] = useState(finding.assignee);
  const submit = (reason: string): void =>
    update.mutate({
      tenant,
      id: finding.id,
      state: targetStates[action],
      assignee,
      change: changeMetadata(reason, finding.version, changeId([reason, assignee])),
    });
  return (
    <ChangeForm
      title={`${titles[action]}: ${kindOf(finding.kind).label}`}
      button={titles[action]}
      error={update.error}
      busy={update.isPending}
      ready={action !== "assign" || assignee.trim() !== ""}
      submit={submit}
      close={close}
    >
      {action === "assign" && (
        <TextInput
          label="Assignee"
          required
          maxLength={128}
          value={assignee}
          onChange={(event) => setAssignee(event.currentTarget.value)}
        />
      )}
    </ChangeForm>
  );
}
