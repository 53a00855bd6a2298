import { useMutation } from "@connectrpc/connect-query";
import { Text, TextInput } from "@mantine/core";
import { useState, type ReactNode } from "react";
import { changeMetadata, useChangeId } from "../api/change-metadata";
import { ChangeForm } from "../components/ChangeForm";
import { useAuth } from "../app/auth-context";
import { TenantAdminService } from "../gen/warifu/v1/admin_pb";

export function DeclareConsumer({
  close,
  onDeclared,
}: {
  readonly close: () => void;
  readonly onDeclared: (name: string) => void;
}): ReactNode {
  const { tenant } = useAuth();
  const [name, setName] = useState("");
  const changeId = useChangeId();
  const put = useMutation(TenantAdminService.method.putConsumer, { onSuccess: () => onDeclared(name) });
  return (
    <ChangeForm
      title="Declare a consumer"
      button="Declare"
      error={put.error}
      busy={put.isPending}
      ready={name !== ""}
      submit={(reason) => put.mutate({ tenant, name, policy: {}, change: changeMetadata(reason, 0n, changeId([reason, name])) })}
      close={close}
    >
      <TextInput
        label="Name"
        description="1-128 characters of A-Z, a-z, 0-9, “.”, “_”, “/” and “-”, exactly as clients send it."
        required
        maxLength={128}
        data-autofocus
        value={name}
        onChange={(event) => setName(event.currentTarget.value)}
      />
      <Text size="sm">The consumer starts with the default policy, which you can edit next.</Text>
    </ChangeForm>
  );
}
