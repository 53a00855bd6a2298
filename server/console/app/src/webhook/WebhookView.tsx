import { useMutation, useQuery } from "@connectrpc/connect-query";
import { Alert, Button, Group, Loader, Stack, Text } from "@mantine/core";
import { Webhook as WebhookIcon } from "lucide-react";
import { useState, type ReactNode } from "react";
import { useAuth } from "../app/auth-context";
import { useAutoRefresh, useSettings } from "../app/settings";
import { ErrorAlert } from "../components/ErrorAlert";
import { EscapedCode, EscapedText } from "../components/formatted-text";
import { Empty, Page } from "../components/Page";
import { RequireTenant } from "../components/RequireTenant";
import { formatCount } from "../format/numbers-and-bytes";
import { formatTimestamp } from "../format/time";
import { type Webhook, WebhookService, type WebhookStatus } from "../gen/warifu/v1/webhook_pb";
import { DeleteWebhook, EditWebhook, ResumeWebhook, RotateSecret } from "./webhook-dialogs";

/** A dialog keeps the webhook that it opened with, so that a refresh cannot change its version. */
type OpenDialog =
  | { readonly kind: "edit"; readonly webhook: Webhook | undefined }
  | { readonly kind: "rotate" | "resume" | "delete"; readonly webhook: Webhook };

export function WebhookRoute(): ReactNode {
  return (
    <RequireTenant>
      <WebhookView />
    </RequireTenant>
  );
}

export function WebhookView(): ReactNode {
  const { tenant } = useAuth();
  const query = useQuery(WebhookService.method.getWebhook, { tenant }, useAutoRefresh());
  const [open, setOpen] = useState<OpenDialog | null>(null);
  const webhook = query.data?.webhook;
  const close = (): void => {
    setOpen(null);
    void query.refetch();
  };
  return (
    <Page title="Webhook" intro="A signed message goes to this URL for each of the tenant’s claims in doubt.">
      {query.error !== null && <ErrorAlert error={query.error} onRetry={() => void query.refetch()} />}
      {query.isPending && <Loader aria-label="Loading" />}
      {query.data !== undefined && webhook === undefined && (
        <Empty title="No webhook yet" icon={WebhookIcon}>
          <Button onClick={() => setOpen({ kind: "edit", webhook })}>Add a webhook</Button>
        </Empty>
      )}
      {webhook !== undefined && (
        <Stack>
          <Text>
            <EscapedCode text={webhook.url} /> {webhook.omitEventIds && "gets messages without event IDs."}
          </Text>
          {webhook.decryptionError !== "" && (
            <Alert color="red" title="Messages are waiting for an encryption key">
              <EscapedText text={webhook.decryptionError} />. Ask the operator to restore the key, or delete the webhook and add
              it again.
            </Alert>
          )}
          <Deliveries status={query.data?.status} onResume={() => setOpen({ kind: "resume", webhook })} />
          <Actions key={webhook.version} onOpen={(kind) => setOpen({ kind, webhook })} />
        </Stack>
      )}
      {open?.kind === "edit" && <EditWebhook webhook={open.webhook} close={close} />}
      {open?.kind === "rotate" && <RotateSecret webhook={open.webhook} close={close} />}
      {open?.kind === "resume" && <ResumeWebhook webhook={open.webhook} close={close} />}
      {open?.kind === "delete" && <DeleteWebhook webhook={open.webhook} close={close} />}
    </Page>
  );
}

interface DeliveriesProps {
  readonly status: WebhookStatus | undefined;
  readonly onResume: () => void;
}

function Deliveries({ status, onResume }: DeliveriesProps): ReactNode {
  const { zone } = useSettings();
  if (status === undefined) return <Text size="sm">Deliveries have not started yet.</Text>;
  return (
    <>
      {status.pausedAt !== undefined && (
        <Alert color="red" title={`Deliveries have been paused since ${formatTimestamp(status.pausedAt, zone)}`}>
          <Stack gap="xs" align="flex-start">
            The receiver responded with 410 Gone. Claims in doubt wait until you resume deliveries or change the URL.
            <Button onClick={onResume}>Resume…</Button>
          </Stack>
        </Alert>
      )}
      {status.pausedAt === undefined && status.failingSince !== undefined && (
        <Alert color="red" title={`Deliveries have been failing since ${formatTimestamp(status.failingSince, zone)}`}>
          <EscapedText text={status.error} />. Each claim is sent again for as long as it stays in doubt.
        </Alert>
      )}
      <Text size="sm">
        {formatCount(Number(status.pending))} pending as of {formatTimestamp(status.checkedAt, zone)}.{" "}
        {status.deliveredAt !== undefined && `Last delivered at ${formatTimestamp(status.deliveredAt, zone)}.`}
      </Text>
    </>
  );
}

function Actions({ onOpen }: { readonly onOpen: (kind: OpenDialog["kind"]) => void }): ReactNode {
  const { tenant } = useAuth();
  const test = useMutation(WebhookService.method.testWebhook);
  return (
    <>
      <Group gap="xs">
        <Button loading={test.isPending} onClick={() => test.mutate({ tenant })}>
          Send a test message
        </Button>
        <Button variant="default" onClick={() => onOpen("edit")}>
          Edit…
        </Button>
        <Button variant="default" onClick={() => onOpen("rotate")}>
          Rotate secret…
        </Button>
        <Button variant="light" color="red" onClick={() => onOpen("delete")}>
          Delete…
        </Button>
      </Group>
      {test.error !== null && <ErrorAlert error={test.error} />}
      {test.data?.delivered === true && <Alert color="green">The receiver accepted the test message.</Alert>}
      {test.data?.delivered === false && (
        <Alert color="red" title="The test message was not delivered">
          <EscapedText text={test.data.error} />
        </Alert>
      )}
    </>
  );
}
