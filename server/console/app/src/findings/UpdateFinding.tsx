import { createClient } from "@connectrpc/connect";
import { useTransport } from "@connectrpc/connect-query";
import { Text, TextInput } from "@mantine/core";
import { useMutation } from "@tanstack/react-query";
import { useState, type ReactNode } from "react";
import { changeMetadata, useChangeId } from "../api/change-metadata";
import { ChangeForm } from "../components/ChangeForm";
import { useAuth } from "../app/auth-context";
import { FindingState, TenantAdminService, type Finding } from "../gen/warifu/v1/admin_pb";
import { versionToUpdate } from "./bulk-requests";
import { followsClaims } from "./in-doubt";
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
  const admin = createClient(TenantAdminService, useTransport());
  const changeId = useChangeId();
  const [assignee, setAssignee] = useState(finding.assignee);
  const update = useMutation({
    mutationFn: async (reason: string) => {
      const version = await versionToUpdate(admin, tenant, finding);
      const change = changeMetadata(reason, version, changeId([reason, assignee]));
      return admin.updateFinding({ tenant, id: finding.id, state: targetStates[action], assignee, change });
    },
    onSuccess: () => {
      done();
      close();
    },
  });
  return (
    <ChangeForm
      title={`${titles[action]}: ${kindOf(finding.kind).label}`}
      button={titles[action]}
      error={update.error}
      busy={update.isPending}
      ready={action !== "assign" || assignee.trim() !== ""}
      submit={(reason) => update.mutate(reason)}
      close={close}
    >
      {followsClaims(finding) && <Text size="sm">The finding stays open, and alerts keep firing, until its claims are resolved.</Text>}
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
