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
import { change, useChangeId } from "../app/change";
import { held } from "../app/ChangeForm";
import { ProblemNote } from "../app/ProblemNote";
import { useWho } from "../app/who";
import { TenantAdminService, type Consequence, type Consumer } from "../gen/warifu/v1/admin_pb";
import { OnLeaseLoss, OnTooOld, OnUnavailable } from "../gen/warifu/v1/claim_pb";
import { count } from "../words/bytes";
import { Foreign } from "../app/Shown";
import {
  type Difference,
  differences,
  type Draft,
  draftOf,
  faults,
  fields,
  flags,
  lengths,
  numbers,
  otherDifferences,
  policyOf,
} from "./draft";

interface PolicyFormProps {
  readonly consumer: Consumer;
  readonly saved: () => void;
}

/** A policy to change. Before it is saved, the server says what that would do. */
export function PolicyForm({ consumer, saved }: PolicyFormProps): ReactNode {
  const before = draftOf(consumer.policy);
  const [draft, setDraft] = useState(before);
  const [labels, setLabels] = useState<string[]>([...consumer.labels]);
  const [note, setNote] = useState(consumer.note);
  const [review, setReview] = useState(false);
  const wrong = faults(draft);
  const changes = [...differences(before, draft), ...otherDifferences(consumer, { labels, note })];
  const set = <K extends keyof Draft>(name: K, value: Draft[K]): void => setDraft({ ...draft, [name]: value });
  return (
    <Stack>
      <SimpleGrid cols={{ base: 1, sm: 2 }}>
        <Choice<OnLeaseLoss>
          name="onLeaseLoss"
          draft={draft}
          of={OnLeaseLoss}
          words={["REGRANT", "HOLD"]}
          onChange={(v) => set("onLeaseLoss", v)}
        />
        <Choice<OnUnavailable>
          name="onUnavailable"
          draft={draft}
          of={OnUnavailable}
          words={["FAIL_CLOSED", "FAIL_OPEN"]}
          onChange={(v) => set("onUnavailable", v)}
        />
        <Choice<OnTooOld>
          name="onTooOld"
          draft={draft}
          of={OnTooOld}
          words={["REFUSE", "GRANT"]}
          onChange={(v) => set("onTooOld", v)}
        />
        {[...lengths, ...numbers].map((name) => (
          <TextInput
            key={name}
            label={fields[name][0]}
            placeholder={fields[name][1]}
            error={wrong.has(name) && (lengths.some((l) => l === name) ? "Enter a duration, such as 36h" : "Enter a whole number")}
            value={draft[name]}
            onChange={(event) => set(name, event.currentTarget.value)}
          />
        ))}
      </SimpleGrid>
      {flags.map((name) => (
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
        <Button disabled={changes.length === 0 || wrong.size > 0} onClick={() => setReview(true)}>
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
          saved={() => {
            setReview(false);
            notifications.show({
              message: `The policy of ${consumer.name} is saved. Clients load it at their next refresh, every 30 s by default.`,
            });
            saved();
          }}
        />
      )}
    </Stack>
  );
}

/** An enum of a policy: its words, and 0 for the default. */
type Words = Readonly<Record<string, string | number>>;

interface ChoiceProps<V extends number> {
  readonly name: keyof Draft;
  readonly draft: Draft;
  readonly of: Words;
  readonly words: readonly string[];
  readonly onChange: (value: V) => void;
}

function Choice<V extends number>({ name, draft, of, words, onChange }: ChoiceProps<V>): ReactNode {
  const value = draft[name];
  return (
    <Select
      label={fields[name][0]}
      allowDeselect={false}
      data={[
        { value: "0", label: `${fields[name][1]} (default)` },
        ...words.map((word) => ({ value: String(of[word]), label: word })),
      ]}
      value={String(value)}
      // The values that can be chosen are those of the enum.
      onChange={(chosen) => onChange(Number(chosen ?? 0) as V)}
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
  readonly saved: () => void;
}

function Review({ consumer, changes, draft, labels, note, close, saved }: ReviewProps): ReactNode {
  const { tenant } = useWho();
  const id = useChangeId();
  const [reason, setReason] = useState("");
  const dry = useMutation(TenantAdminService.method.putConsumer);
  const put = useMutation(TenantAdminService.method.putConsumer, { onSuccess: saved });
  const request = (dryRun: boolean): Parameters<typeof put.mutate>[0] => ({
    tenant,
    name: consumer.name,
    policy: policyOf(draft),
    labels: [...labels],
    note,
    change: change(reason, consumer.version, dryRun ? "" : id([reason, draft, labels, note]), dryRun),
  });
  const asked = dry.data !== undefined || dry.error !== null;
  const busy = dry.isPending || put.isPending;
  return (
    <Modal opened onClose={close} title={`Change ${consumer.name}`} size="lg" {...held(busy)}>
      <form
        onSubmit={(event) => {
          event.preventDefault();
          if (busy) return;
          if (asked && dry.error === null) put.mutate(request(false));
          else dry.mutate(request(true));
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
                      <Foreign text={d.before} />
                    </Text>
                  </Table.Td>
                  <Table.Td>
                    <Foreign text={d.after} />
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
          {dry.data?.consequence !== undefined && <Consequences of={dry.data.consequence} />}
          {dry.error !== null && <ProblemNote error={dry.error} />}
          {put.error !== null && <ProblemNote error={put.error} />}
          <Group justify="flex-end">
            <Button variant="default" onClick={close} disabled={busy}>
              Cancel
            </Button>
            <Button type="submit" loading={busy} disabled={reason.trim() === ""}>
              {asked && dry.error === null ? "Save" : "Preview impact"}
            </Button>
          </Group>
        </Stack>
      </form>
    </Modal>
  );
}

function Consequences({ of }: { readonly of: Consequence }): ReactNode {
  return (
    <Alert title="Impact on stored claims">
      <Text size="sm">
        {count(of.retainedKeys)} retained claims, {count(of.liveLeases)} active leases, {count(of.inDoubt)} in doubt.
      </Text>
      {of.notes.map((note) => (
        <Text size="sm" key={note}>
          {note}
        </Text>
      ))}
    </Alert>
  );
}
