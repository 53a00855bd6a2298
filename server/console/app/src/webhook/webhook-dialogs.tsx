import { useMutation } from "@connectrpc/connect-query";
import { Alert, Button, Checkbox, Code, CopyButton, Group, Modal, Stack, Text, TextInput } from "@mantine/core";
import { useState, type ReactNode } from "react";
import { changeMetadata, useChangeId } from "../api/change-metadata";
import { useAuth } from "../app/auth-context";
import { downloadFile } from "../app/download";
import { ChangeForm, lockWhileBusy } from "../components/ChangeForm";
import { type Webhook, WebhookService } from "../gen/warifu/v1/webhook_pb";

/** Shows a new secret. Only the Done button closes it, because the secret cannot be retrieved again. */
function SecretDialog({ secret, close }: { readonly secret: string; readonly close: () => void }): ReactNode {
  return (
    <Modal opened onClose={close} title="Signing secret" size="lg" {...lockWhileBusy(true)}>
      <Stack>
        {secret === "" ? (
          <Alert color="red">The webhook was saved, but the response with its secret was lost. Rotate the secret.</Alert>
        ) : (
          <>
            <Alert color="yellow" title="Give this secret to the receiver now">
              It cannot be shown again.
            </Alert>
            <Code block aria-label="Secret">
              {secret}
            </Code>
          </>
        )}
        <Group justify="flex-end">
          <Button variant="default" disabled={secret === ""} onClick={() => downloadFile("webhook.secret", "text/plain", secret)}>
            Download
          </Button>
          <CopyButton value={secret}>
            {({ copied, copy }) => (
              <Button variant="default" disabled={secret === ""} onClick={copy}>
                {copied ? "Copied" : "Copy"}
              </Button>
            )}
          </CopyButton>
          <Button onClick={close}>Done</Button>
        </Group>
      </Stack>
    </Modal>
  );
}

interface DialogProps<W> {
  readonly webhook: W;
  readonly close: () => void;
}

export function EditWebhook({ webhook, close }: DialogProps<Webhook | undefined>): ReactNode {
  const { tenant } = useAuth();
  const put = useMutation(WebhookService.method.putWebhook, { onSuccess: () => webhook !== undefined && close() });
  const changeId = useChangeId();
  const [url, setUrl] = useState(webhook?.url ?? "");
  const [omitEventIds, setOmit] = useState(webhook?.omitEventIds ?? false);
  if (put.data !== undefined && webhook === undefined) return <SecretDialog secret={put.data.secret} close={close} />;
  const submit = (reason: string): void => {
    const change = changeMetadata(reason, webhook?.version ?? 0n, changeId([reason, url, omitEventIds]));
    put.mutate({ tenant, url: url.trim(), omitEventIds, change });
  };
  return (
    <ChangeForm title="Webhook" button="Save" error={put.error} busy={put.isPending} ready={url !== ""} submit={submit} close={close}>
      <TextInput
        label="URL"
        description="An https URL with a public address, or a host that the operator allows."
        required
        value={url}
        maxLength={2048}
        onChange={(event) => setUrl(event.currentTarget.value)}
      />
      <Checkbox
        label="Leave event IDs and descriptions out of messages"
        checked={omitEventIds}
        onChange={(event) => setOmit(event.currentTarget.checked)}
      />
    </ChangeForm>
  );
}

export function RotateSecret({ webhook, close }: DialogProps<Webhook>): ReactNode {
  const { tenant } = useAuth();
  const put = useMutation(WebhookService.method.putWebhook);
  const changeId = useChangeId();
  if (put.data !== undefined) return <SecretDialog secret={put.data.secret} close={close} />;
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
