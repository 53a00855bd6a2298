import { createClient } from "@connectrpc/connect";
import { useTransport } from "@connectrpc/connect-query";
import { Button, FileInput, Group, Modal, Select, Stack, Text, Textarea, TextInput } from "@mantine/core";
import { notifications } from "@mantine/notifications";
import { useMutation } from "@tanstack/react-query";
import { useState, type ReactNode } from "react";
import { can } from "../api/session";
import { held } from "../app/ChangeForm";
import { ProblemNote } from "../app/ProblemNote";
import { Foreign } from "../app/Shown";
import { useWho } from "../app/who";
import { ClaimAdminService, Resolution } from "../gen/warifu/v1/admin_pb";
import { Outcome, State, type ClaimRecord } from "../gen/warifu/v1/claim_pb";
import { stateLabel } from "../words/claim";
import { parts } from "../words/visible";

/** What an operator does to one claim. */
type Deed = "complete" | "retry" | "forget";

/** What may be done to a claim in a state; the server refuses the rest. */
function deedsOf(state: State): readonly Deed[] {
  switch (state) {
    case State.IN_DOUBT:
      return ["complete", "retry", "forget"];
    case State.COMPLETED:
    case State.RELEASED:
      return ["forget"];
    case State.IN_PROGRESS:
    case State.FORGOTTEN:
    case State.ABSENT:
    case State.UNSPECIFIED:
      return [];
  }
}

const labels: Readonly<Record<Deed, string>> = {
  complete: "Mark as completed…",
  retry: "Allow retry…",
  forget: "Forget…",
};
const confirmations: Readonly<Record<Deed, string>> = {
  complete: "The claim is completed.",
  retry: "The claim is released for a retry.",
  forget: "The claim is forgotten.",
};
const colors: Readonly<Record<Deed, string>> = { complete: "cyan", retry: "cyan", forget: "red" };

const meanings: Readonly<Record<Deed, string>> = {
  complete: "Later claims return DUPLICATE with the result that you enter here. The event does not run again.",
  retry: "The next claim is granted with a higher fencing token. If the event already took effect, it takes effect twice.",
  forget:
    "The digests and result are deleted. If the event is delivered again, it runs again with a higher fencing token.",
};

export function Act({ record, done }: { readonly record: ClaimRecord; readonly done: () => void }): ReactNode {
  const { session } = useWho();
  // The record as it was when somebody opened the form: a newer one, which comes by itself
  // meanwhile, is not what they decide about.
  const [open, setOpen] = useState<{ readonly deed: Deed; readonly record: ClaimRecord } | null>(null);
  const deeds = can(session, "resolve") ? deedsOf(record.state) : [];
  if (deeds.length === 0 && open === null) return null;
  return (
    <>
      <Group gap="xs">
        {deeds.map((d) => (
          <Button key={d} size="xs" variant={d === "forget" ? "default" : "light"} onClick={() => setOpen({ deed: d, record })}>
            {labels[d]}
          </Button>
        ))}
      </Group>
      {open !== null && (
        <Decide
          deed={open.deed}
          record={open.record}
          close={() => setOpen(null)}
          done={() => {
            setOpen(null);
            done();
          }}
        />
      )}
    </>
  );
}

interface DecideProps {
  readonly deed: Deed;
  readonly record: ClaimRecord;
  readonly close: () => void;
  readonly done: () => void;
}

/** Asks for the reason, and says which state and fence were looked at: what has moved on is left alone. */
function Decide({ deed, record, close, done }: DecideProps): ReactNode {
  const { tenant } = useWho();
  const admin = createClient(ClaimAdminService, useTransport());
  const [reason, setReason] = useState("");
  const [typed, setTyped] = useState("");
  const [result, setResult] = useState<GivenResult>(noResult);
  // No field takes a line's end: such an ID is typed as it is shown.
  const shown = parts(record.eventId).map((p) => p.text);
  const named = deed !== "forget" || typed === record.eventId || typed === shown.join("");

  const submit = async (): Promise<void> => {
    const about = {
      tenant,
      consumer: record.consumer,
      eventId: record.eventId,
      expectedFence: record.fence,
      expectedState: record.state,
      reason,
    };
    if (deed === "forget") await admin.forgetClaim(about);
    else if (deed === "retry") await admin.resolveClaim({ ...about, resolution: Resolution.RETRY });
    else await admin.resolveClaim({ ...about, resolution: Resolution.COMPLETE, completion: await completion(result) });
    notifications.show({ message: confirmations[deed] });
    done();
  };
  const { mutate, error, isPending: busy } = useMutation({ mutationFn: submit });
  return (
    <Modal opened onClose={close} title={labels[deed].replace("…", "")} size="lg" {...held(busy)}>
      <form
        onSubmit={(event) => {
          event.preventDefault();
          if (!busy) mutate();
        }}
      >
        <Stack>
          <Text size="sm">
            Event <Foreign text={record.eventId} /> of consumer {record.consumer} is {stateLabel(record.state).toLowerCase()},
            with fencing token {String(record.fence)}.
          </Text>
          <Text size="sm">{meanings[deed]}</Text>
          {deed === "complete" && <ResultForm value={result} onChange={setResult} />}
          <Textarea
            label="Reason"
            description="Recorded in the audit log and the event’s history."
            required
            autosize
            minRows={2}
            maxLength={1000}
            data-autofocus
            value={reason}
            onChange={(event) => setReason(event.currentTarget.value)}
          />
          {deed === "forget" && (
            <TextInput
              label="Type the event ID to confirm"
              required
              value={typed}
              onChange={(event) => setTyped(event.currentTarget.value)}
            />
          )}
          {error !== null && <ProblemNote error={error} />}
          <Group justify="flex-end">
            <Button variant="default" onClick={close} disabled={busy}>
              Cancel
            </Button>
            <Button type="submit" color={colors[deed]} loading={busy} disabled={reason.trim() === "" || !named}>
              {labels[deed].replace("…", "")}
            </Button>
          </Group>
        </Stack>
      </form>
    </Modal>
  );
}

/** The result that duplicates are to get, as it is given here. */
interface GivenResult {
  readonly outcome: Outcome;
  readonly text: string;
  readonly file: File | null;
  readonly contentType: string;
}

const noResult: GivenResult = { outcome: Outcome.SUCCEEDED, text: "", file: null, contentType: "" };

async function completion(
  given: GivenResult,
): Promise<{ outcome: Outcome; result: Uint8Array<ArrayBuffer>; contentType: string }> {
  const result = given.file === null ? new TextEncoder().encode(given.text) : new Uint8Array(await given.file.arrayBuffer());
  return { outcome: given.outcome, result, contentType: given.contentType };
}

function ResultForm({
  value,
  onChange,
}: {
  readonly value: GivenResult;
  readonly onChange: (value: GivenResult) => void;
}): ReactNode {
  return (
    <>
      <Select
        label="Outcome"
        allowDeselect={false}
        data={[
          { value: String(Outcome.SUCCEEDED), label: "Succeeded" },
          { value: String(Outcome.REJECTED), label: "Rejected (duplicates get the rejection)" },
        ]}
        value={String(value.outcome)}
        onChange={(chosen) =>
          onChange({ ...value, outcome: chosen === String(Outcome.REJECTED) ? Outcome.REJECTED : Outcome.SUCCEEDED })
        }
      />
      <Textarea
        label="Result for duplicates"
        description="The result that the worker would have stored. It may be empty."
        autosize
        minRows={2}
        maxRows={8}
        disabled={value.file !== null}
        value={value.text}
        onChange={(event) => onChange({ ...value, text: event.currentTarget.value })}
      />
      <FileInput label="Or upload a file" clearable value={value.file} onChange={(file) => onChange({ ...value, file })} />
      <TextInput
        label="Content type"
        placeholder="application/json"
        maxLength={255}
        value={value.contentType}
        onChange={(event) => onChange({ ...value, contentType: event.currentTarget.value })}
      />
    </>
  );
}
