import { useMutation } from "@connectrpc/connect-query";
import {
  Alert,
  Button,
  Group,
  Modal,
  Select,
  SimpleGrid,
  Stack,
  Switch,
  Table,
  TagsInput,
  Text,
  Textarea,
  TextInput,
} from "@mantine/core";
import { notifications } from "@mantine/notifications";
import { useState, type ReactNode } from "react";
import { changeMetadata, useChangeId } from "../api/change-metadata";
import { lockWhileBusy } from "../components/ChangeForm";
import { ErrorAlert } from "../components/ErrorAlert";
import { useAuth } from "../app/auth-context";
import { TenantAdminService, type Consequence, type Consumer } from "../gen/warifu/v1/admin_pb";
import { OnLeaseLoss, OnTooOld, OnUnavailable } from "../gen/warifu/v1/claim_pb";
import { formatCount } from "../format/numbers-and-bytes";
import { EscapedCode } from "../components/formatted-text";
import {
  type Difference,
  differences,
  type Draft,
  draftOf,
  invalidFields,
  fields,
  flagFields,
  durationFields,
  numberFields,
  metadataDifferences,
  policyOf,
} from "./policy-draft";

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
  const invalid = invalidFields(draft);
  const changes = [...differences(before, draft), ...metadataDifferences(consumer, { labels, note })];
  const set = <K extends keyof Draft>(name: K, value: Draft[K]): void => setDraft({ ...draft, [name]: value });
  return (
    <Stack>
      <SimpleGrid cols={{ base: 1, sm: 2 }}>
        <EnumSelect<OnLeaseLoss>
          name="onLeaseLoss"
          draft={draft}
          enumObject={OnLeaseLoss}
          options={["REGRANT", "HOLD"]}
          onChange={(v) => set("onLeaseLoss", v)}
        />
        <EnumSelect<OnUnavailable>
          name="onUnavailable"
          draft={draft}
          enumObject={OnUnavailable}
          options={["FAIL_CLOSED", "FAIL_OPEN"]}
          onChange={(v) => set("onUnavailable", v)}
        />
        <EnumSelect<OnTooOld>
          name="onTooOld"
          draft={draft}
          enumObject={OnTooOld}
          options={["REFUSE", "GRANT"]}
          onChange={(v) => set("onTooOld", v)}
        />
        {[...durationFields, ...numberFields].map((name) => (
          <TextInput
            key={name}
            label={fields[name][0]}
            placeholder={fields[name][1]}
            error={
              invalid.has(name) &&
              (durationFields.some((l) => l === name) ? "Enter a duration, such as 36h" : "Enter a whole number")
            }
            value={draft[name]}
            onChange={(event) => set(name, event.currentTarget.value)}
          />
        ))}
      </SimpleGrid>
      {flagFields.map((name) => (
        <Switch
          key={name}
          label={fields[name][0]}
          checked={draft[name]}
          onChange={(event) => set(name, event.currentTarget.checked)}
        />
      ))}
      <TagsInput
        label="Labels"
        description="Tags for tools, such as “loadtest”."
        maxTags={16}
        value={labels}
        onChange={setLabels}
      />
      <TextInput label="Note" maxLength={500} value={note} onChange={(event) => setNote(event.currentTarget.value)} />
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

/** A generated policy enum, such as OnLeaseLoss. Its zero value selects the default. */
type EnumObject = Readonly<Record<string, string | number>>;

interface EnumSelectProps<V extends number> {
  readonly name: keyof Draft;
  readonly draft: Draft;
  readonly enumObject: EnumObject;
  readonly options: readonly string[];
  readonly onChange: (value: V) => void;
}

function EnumSelect<V extends number>({ name, draft, enumObject, options, onChange }: EnumSelectProps<V>): ReactNode {
  const value = draft[name];
  return (
    <Select
      label={fields[name][0]}
      allowDeselect={false}
      data={[
        { value: "0", label: `${fields[name][1]} (default)` },
        ...options.map((option) => ({ value: String(enumObject[option]), label: option })),
      ]}
      value={String(value)}
      // The cast is safe because every option is a value of the enum.
      onChange={(selected) => onChange(Number(selected ?? 0) as V)}
    />
  );
}

interface ReviewProps {
  readonly consumer: Consumer;
  readonly changes: readonly Difference[];
  readonly draft: Draft;
  readonly labels: readonly string[];
  readonly note: string;
  readonly close: () => void;
  readonly onSaved: () => void;
}

function Review({ consumer, changes, draft, labels, note, close, onSaved }: ReviewProps): ReactNode {
  const { tenant } = useAuth();
  const changeId = useChangeId();
  const [reason, setReason] = useState("");
  const preview = useMutation(TenantAdminService.method.putConsumer);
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
          {preview.data?.consequence !== undefined && <Impact impact={preview.data.consequence} />}
          {preview.error !== null && <ErrorAlert error={preview.error} />}
          {put.error !== null && <ErrorAlert error={put.error} />}
          <Group justify="flex-end">
            <Button variant="default" onClick={close} disabled={busy}>
              Cancel
            </Button>
            <Button type="submit" loading={busy} disabled={reason.trim() === ""}>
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
        {formatCount(impact.retainedKeys)} retained claims, {formatCount(impact.liveLeases)} active leases,{" "}
        {formatCount(impact.inDoubt)} in doubt.
      </Text>
      {impact.notes.map((note) => (
        <Text size="sm" key={note}>
          {note}
        </Text>
      ))}
    </Alert>
  );
}
