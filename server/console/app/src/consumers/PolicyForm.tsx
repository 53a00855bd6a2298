import { Code } from "@connectrpc/connect";
import { useMutation } from "@connectrpc/connect-query";
import { Alert, Button, Group, Modal, Stack, Table, TagsInput, Text, Textarea, TextInput } from "@mantine/core";
import { notifications } from "@mantine/notifications";
import { useState, type ReactNode } from "react";
import { changeMetadata, useChangeId } from "../api/change-metadata";
import { Warnings } from "../components/change-warnings";
import { lockWhileBusy } from "../components/ChangeForm";
import { ignoreDoubleClick } from "../components/double-click";
import { ErrorAlert } from "../components/ErrorAlert";
import { useAuth } from "../app/auth-context";
import { TenantAdminService, type Consequence, type Consumer } from "../gen/warifu/v1/admin_pb";
import { formatCount, plural } from "../format/numbers-and-bytes";
import { EscapedCode } from "../components/formatted-text";
import { type Difference, differences, type Draft, draftOf, invalidFields, metadataDifferences, policyOf } from "./policy-draft";
import { PolicyFields } from "./PolicyFields";

interface PolicyFormProps {
  readonly consumer: Consumer;
  readonly onSaved: () => void;
}

/** Edits a consumer's policy. A dry run on the server previews the impact before the user can save. */
export function PolicyForm({ consumer, onSaved }: PolicyFormProps): ReactNode {
  const before = draftOf(consumer.policy);
  const [draft, setDraft] = useState(before);
  const [labels, setLabels] = useState<string[]>([...consumer.labels]);
  const [note, setNote] = useState(consumer.note);
  const [review, setReview] = useState(false);
  const [rejected, setRejected] = useState<Draft>();
  const invalid = invalidFields(draft);
  const changes = [...differences(before, draft), ...metadataDifferences(consumer, { labels, note })];
  return (
    <Stack>
      <PolicyFields draft={draft} onChange={setDraft} rejected={rejected === draft} />
      <TagsInput
        label="Labels"
        description="Tags for tools, such as “loadtest”."
        maxTags={16}
        value={labels}
        onChange={setLabels}
      />
      <TextInput
        label="Note"
        description="Free text for your team, such as who owns this consumer."
        maxLength={500}
        value={note}
        onChange={(event) => setNote(event.currentTarget.value)}
      />
      <Group justify="flex-end">
        <Button disabled={changes.length === 0 || invalid.size > 0} onClick={() => setReview(true)}>
          Review changes…
        </Button>
      </Group>
      {review && (
        <Review
          consumer={consumer}
          changes={changes}
          draft={draft}
          labels={labels}
          note={note}
          close={() => setReview(false)}
          onRejected={() => setRejected(draft)}
          onSaved={() => {
            setReview(false);
            notifications.show({
              message: `The policy of ${consumer.name} is saved. Clients load it at their next refresh, every 30 s by default.`,
            });
            onSaved();
          }}
        />
      )}
    </Stack>
  );
}

interface ReviewProps {
  readonly consumer: Consumer;
  readonly changes: readonly Difference[];
  readonly draft: Draft;
  readonly labels: readonly string[];
  readonly note: string;
  readonly close: () => void;
  readonly onRejected: () => void;
  readonly onSaved: () => void;
}

function Review({ consumer, changes, draft, labels, note, close, onRejected, onSaved }: ReviewProps): ReactNode {
  const { tenant } = useAuth();
  const changeId = useChangeId();
  const [reason, setReason] = useState("");
  const preview = useMutation(TenantAdminService.method.putConsumer, {
    onError: (error) => {
      if (error.code === Code.InvalidArgument) onRejected();
    },
  });
  const put = useMutation(TenantAdminService.method.putConsumer, { onSuccess: onSaved });
  const request = (dryRun: boolean): Parameters<typeof put.mutate>[0] => ({
    tenant,
    name: consumer.name,
    policy: policyOf(draft),
    labels: [...labels],
    note,
    change: changeMetadata(reason, consumer.version, dryRun ? "" : changeId([reason, draft, labels, note]), dryRun),
  });
  const previewed = preview.data !== undefined || preview.error !== null;
  const busy = preview.isPending || put.isPending;
  return (
    <Modal opened onClose={close} title={`Change ${consumer.name}`} size="lg" {...lockWhileBusy(busy)}>
      <form
        onSubmit={(event) => {
          event.preventDefault();
          if (busy) return;
          if (previewed && preview.error === null) put.mutate(request(false));
          else preview.mutate(request(true));
        }}
      >
        <Stack>
          <Table>
            <Table.Tbody>
              {changes.map((d) => (
                <Table.Tr key={d.label}>
                  <Table.Th>{d.label}</Table.Th>
                  <Table.Td>
                    <Text span td="line-through" c="dimmed" size="sm">
                      <EscapedCode text={d.before} />
                    </Text>
                  </Table.Td>
                  <Table.Td>
                    <EscapedCode text={d.after} />
                  </Table.Td>
                </Table.Tr>
              ))}
            </Table.Tbody>
          </Table>
          <Textarea
            label="Reason"
            description="Recorded in the audit log."
            required
            autosize
            maxLength={1000}
            value={reason}
            onChange={(e) => setReason(e.currentTarget.value)}
          />
          <Warnings warnings={preview.data?.warnings ?? []} />
          {preview.data?.consequence !== undefined && <Impact impact={preview.data.consequence} />}
          {preview.error !== null && <ErrorAlert error={preview.error} />}
          {put.error !== null && <ErrorAlert error={put.error} />}
          <Group justify="flex-end">
            <Button variant="default" onClick={close} disabled={busy}>
              Cancel
            </Button>
            <Button type="submit" loading={busy} disabled={reason.trim() === ""} onClick={ignoreDoubleClick}>
              {previewed && preview.error === null ? "Save" : "Preview impact"}
            </Button>
          </Group>
        </Stack>
      </form>
    </Modal>
  );
}

function Impact({ impact }: { readonly impact: Consequence }): ReactNode {
  return (
    <Alert title="Impact on stored claims">
      <Text size="sm">
        {plural(impact.retainedKeys, "retained claim")}, {plural(impact.liveLeases, "active lease")},{" "}
        {formatCount(impact.inDoubt)} in doubt.
      </Text>
      {impact.notes.map((note) => (
        <Text size="sm" mt="xs" key={note}>
          {note.replace(/^./, (first) => first.toUpperCase())}.
        </Text>
      ))}
    </Alert>
  );
}
