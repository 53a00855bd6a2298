import { createClient } from "@connectrpc/connect";
import { useMutation, useTransport } from "@connectrpc/connect-query";
import { Alert, Checkbox, Text, TextInput } from "@mantine/core";
import { notifications } from "@mantine/notifications";
import { useState, type ReactNode } from "react";
import { changeMetadata, useChangeId } from "../api/change-metadata";
import { useAuth } from "../app/auth-context";
import { useCheckedChange, Warnings } from "../components/change-warnings";
import { ChangeForm } from "../components/ChangeForm";
import { showSecret } from "../components/SecretDialog";
import { type Webhook, WebhookService } from "../gen/warifu/v1/webhook_pb";

function showSigningSecret(text: string): void {
  if (text !== "") {
    showSecret({ title: "Signing secret", advice: "Give it to the receiver.", text, fileName: "webhook.secret" });
    return;
  }
  const message = "The webhook was saved, but the response with its secret was lost. Rotate the secret.";
  notifications.show({ color: "red", autoClose: false, message });
}

interface DialogProps<W> {
  readonly webhook: W;
  readonly close: () => void;
}

export function EditWebhook({ webhook, close }: DialogProps<Webhook | undefined>): ReactNode {
  const { tenant } = useAuth();
  const webhooks = createClient(WebhookService, useTransport());
  const changeId = useChangeId();
  const [url, setUrl] = useState(webhook?.url ?? "");
  const [omitEventIds, setOmit] = useState(webhook?.omitEventIds ?? false);
  const { warnings, form } = useCheckedChange(
    [url, omitEventIds],
    (reason, dryRun) => {
      const change = changeMetadata(reason, webhook?.version ?? 0n, changeId([reason, url, omitEventIds]), dryRun);
      return webhooks.putWebhook({ tenant, url: url.trim(), omitEventIds, change });
    },
    ({ secret }) => {
      if (webhook === undefined) showSigningSecret(secret);
      close();
    },
  );
  return (
    <ChangeForm title="Webhook" ready={url !== ""} close={close} {...form}>
      <TextInput
        label="URL"
        description="An https URL with a public address, or a host that the operator allows."
        required
        value={url}
        maxLength={2048}
        onChange={(event) => setUrl(event.currentTarget.value)}
      />
      <Checkbox
        label="Leave event IDs, descriptions and step names out of messages"
        checked={omitEventIds}
        onChange={(event) => setOmit(event.currentTarget.checked)}
      />
      <Warnings warnings={warnings} />
    </ChangeForm>
  );
}

export function RotateSecret({ webhook, close }: DialogProps<Webhook>): ReactNode {
  const { tenant } = useAuth();
  const put = useMutation(WebhookService.method.putWebhook, {
    onSuccess: ({ secret }) => {
      showSigningSecret(secret);
      close();
    },
  });
  const changeId = useChangeId();
  const { url, omitEventIds, version } = webhook;
  const submit = (reason: string): void =>
    put.mutate({ tenant, url, omitEventIds, rotateSecret: true, change: changeMetadata(reason, version, changeId(reason)) });
  return (
    <ChangeForm title="Rotate the secret" button="Rotate" error={put.error} busy={put.isPending} ready submit={submit} close={close}>
      <Text size="sm">For the next 24 hours, messages carry signatures by both the new and the old secret.</Text>
    </ChangeForm>
  );
}

/** Saving the webhook unchanged ends a pause. */
export function ResumeWebhook({ webhook, close }: DialogProps<Webhook>): ReactNode {
  const { tenant } = useAuth();
  const { mutate, error, isPending } = useMutation(WebhookService.method.putWebhook, { onSuccess: close });
  const changeId = useChangeId();
  const { url, omitEventIds, version } = webhook;
  const submit = (reason: string): void =>
    mutate({ tenant, url, omitEventIds, change: changeMetadata(reason, version, changeId(reason)) });
  return (
    <ChangeForm title="Resume deliveries" button="Resume" error={error} busy={isPending} ready submit={submit} close={close}>
      <Text size="sm">The receiver gets every claim that it has not accepted and that is still in doubt.</Text>
    </ChangeForm>
  );
}

export function DeleteWebhook({ webhook, close }: DialogProps<Webhook>): ReactNode {
  const { tenant } = useAuth();
  const { mutate, error, isPending } = useMutation(WebhookService.method.deleteWebhook, { onSuccess: close });
  const changeId = useChangeId();
  const submit = (reason: string): void => mutate({ tenant, change: changeMetadata(reason, webhook.version, changeId(reason)) });
  return (
    <ChangeForm title="Delete the webhook" button="Delete" color="red" error={error} busy={isPending} ready submit={submit} close={close}>
      <Alert color="red">The tenant will get no messages about its claims in doubt.</Alert>
    </ChangeForm>
  );
}
