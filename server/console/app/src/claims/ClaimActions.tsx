import { createClient } from "@connectrpc/connect";
import { useTransport } from "@connectrpc/connect-query";
import { Button, FileInput, Group, Modal, Select, Stack, Text, Textarea, TextInput } from "@mantine/core";
import { notifications } from "@mantine/notifications";
import { useMutation } from "@tanstack/react-query";
import { useState, type ReactNode } from "react";
import { hasScope } from "../api/session";
import { lockWhileBusy } from "../components/ChangeForm";
import { ignoreDoubleClick } from "../components/double-click";
import { ErrorAlert } from "../components/ErrorAlert";
import { EscapedCode } from "../components/formatted-text";
import { useAuth } from "../app/auth-context";
import { useNow } from "../app/useNow";
import { ClaimAdminService, Resolution } from "../gen/warifu/v1/admin_pb";
import { Outcome, State, type ClaimRecord } from "../gen/warifu/v1/claim_pb";
import { stateLabel } from "../format/claim";
import { splitInvisible } from "../format/invisible-characters";
import { canRetry } from "./progress";
import { SkipSteps } from "./SkipSteps";
import { isHalfDone } from "./steps";
import { useClaimsChanged } from "./useClaimsChanged";

type ClaimAction = "complete" | "retry" | "forget";

function allowedActions(record: ClaimRecord, now: number): readonly ClaimAction[] {
  const retry = canRetry(record, now) ? (["retry"] as const) : [];
  switch (record.state) {
    case State.IN_DOUBT:
      return ["complete", "retry", "forget"];
    case State.COMPLETED:
    case State.RELEASED:
      return [...retry, "forget"];
    case State.IN_PROGRESS:
      return retry;
    case State.FORGOTTEN:
    case State.ABSENT:
    case State.UNSPECIFIED:
      return [];
  }
}

const labels: Readonly<Record<ClaimAction, string>> = {
  complete: "Mark as completed…",
  retry: "Allow retry…",
  forget: "Forget…",
};
const confirmations: Readonly<Record<ClaimAction, string>> = {
  complete: "The claim is completed.",
  retry: "The claim is released for a retry.",
  forget: "The claim is forgotten.",
};
const colors: Readonly<Record<ClaimAction, string>> = { complete: "cyan", retry: "cyan", forget: "red" };

const descriptions: Readonly<Record<ClaimAction, string>> = {
  complete: "Later claims return DUPLICATE with the result that you enter here. The event does not run again.",
  retry: "The next claim is granted with a higher fencing token. If the event already took effect, it takes effect twice.",
  forget:
    "The digests and result are deleted. If the event is delivered again, it runs again with a higher fencing token.",
};

interface ClaimActionsProps {
  readonly record: ClaimRecord;
  /** Called after a successful action, with the record as it was before. */
  readonly done?: ((record: ClaimRecord) => void) | undefined;
}

export function ClaimActions({ record, done }: ClaimActionsProps): ReactNode {
  const { session } = useAuth();
  // Snapshot the record when the dialog opens, so that auto-refresh cannot change the version being confirmed.
  const [open, setOpen] = useState<{ readonly action: ClaimAction; readonly record: ClaimRecord } | null>(null);
  const now = useNow();
  const actions = hasScope(session, "resolve") ? allowedActions(record, now) : [];
  if (actions.length === 0 && open === null) return null;
  return (
    <>
      <Group gap="xs">
        {actions.map((action) => (
          <Button key={action} size="xs" variant={action === "forget" ? "default" : "light"} onClick={() => setOpen({ action, record })}>
            {labels[action]}
          </Button>
        ))}
      </Group>
      {open !== null && (
        <ActionDialog
          action={open.action}
          record={open.record}
          close={() => setOpen(null)}
          done={() => {
            setOpen(null);
            done?.(open.record);
          }}
        />
      )}
    </>
  );
}

interface ActionDialogProps {
  readonly action: ClaimAction;
  readonly record: ClaimRecord;
  readonly close: () => void;
  readonly done: () => void;
}

/**
 * Confirms an action. The request includes the displayed state and fencing token, so the server rejects it if the claim
 * has changed.
 */
function ActionDialog({ action, record, close, done }: ActionDialogProps): ReactNode {
  const { tenant } = useAuth();
  const admin = createClient(ClaimAdminService, useTransport());
  const [reason, setReason] = useState("");
  const [typed, setTyped] = useState("");
  const [result, setResult] = useState<ResultInput>(noResult);
  const [skipSteps, setSkipSteps] = useState(false);
  const skips = action === "complete" && isHalfDone(record);
  // An event ID may contain characters that cannot be typed here, such as newlines. The dialog shows those as code
  // points, so accept that spelling as confirmation too.
  const displayedId = splitInvisible(record.eventId).map((p) => p.text);
  const confirmed = action !== "forget" || typed === record.eventId || typed === displayedId.join("");

  const submit = async (): Promise<void> => {
    const request = {
      tenant,
      consumer: record.consumer,
      eventId: record.eventId,
      expectedFence: record.fence,
      expectedState: record.state,
      reason,
    };
    if (action === "forget") await admin.forgetClaim(request);
    else if (action === "retry") await admin.resolveClaim({ ...request, resolution: Resolution.RETRY });
    else {
      const completion = await toCompletion(result);
      await admin.resolveClaim({ ...request, resolution: Resolution.COMPLETE, completion, skipSteps });
    }
    notifications.show({ message: confirmations[action] });
    done();
  };
  const { mutate, error, isPending: busy } = useMutation({ mutationFn: submit, onSettled: useClaimsChanged() });
  return (
    <Modal opened onClose={close} title={labels[action].replace("…", "")} size="lg" {...lockWhileBusy(busy)}>
      <form
        onSubmit={(event) => {
          event.preventDefault();
          if (!busy) mutate();
        }}
      >
        <Stack>
          <Text size="sm">
            Event <EscapedCode text={record.eventId} /> of consumer {record.consumer} is {stateLabel(record.state).toLowerCase()},
            with fencing token {String(record.fence)}.
          </Text>
          <Text size="sm">{descriptions[action]}</Text>
          {action === "retry" && record.progress !== undefined && (
            <Text size="sm">The event’s crashes and its retry schedule are cleared. A dead-lettered message is not replayed.</Text>
          )}
          {action === "retry" && isHalfDone(record) && <Text size="sm">All but the finished steps run, including open ones.</Text>}
          {skips && <SkipSteps subject="This event is" checked={skipSteps} onChange={setSkipSteps} />}
          {action === "complete" && <ResultForm value={result} onChange={setResult} />}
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
          {action === "forget" && (
            <TextInput
              label="Type the event ID to confirm"
              required
              value={typed}
              onChange={(event) => setTyped(event.currentTarget.value)}
            />
          )}
          {error !== null && <ErrorAlert error={error} />}
          <Group justify="flex-end">
            <Button variant="default" onClick={close} disabled={busy}>
              Cancel
            </Button>
            <Button
              type="submit"
              color={colors[action]}
              loading={busy}
              disabled={reason.trim() === "" || !confirmed || (skips && !skipSteps)}
              onClick={ignoreDoubleClick}
            >
              {labels[action].replace("…", "")}
            </Button>
          </Group>
        </Stack>
      </form>
    </Modal>
  );
}

/** The operator's input for the result that duplicates will receive. */
interface ResultInput {
  readonly outcome: Outcome;
  readonly text: string;
  readonly file: File | null;
  readonly contentType: string;
}

const noResult: ResultInput = { outcome: Outcome.SUCCEEDED, text: "", file: null, contentType: "" };

async function toCompletion(
  input: ResultInput,
): Promise<{ outcome: Outcome; result: Uint8Array<ArrayBuffer>; contentType: string }> {
  const result = input.file === null ? new TextEncoder().encode(input.text) : new Uint8Array(await input.file.arrayBuffer());
  return { outcome: input.outcome, result, contentType: input.contentType };
}

function ResultForm({
  value,
  onChange,
}: {
  readonly value: ResultInput;
  readonly onChange: (value: ResultInput) => void;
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
        onChange={(selected) =>
          onChange({ ...value, outcome: selected === String(Outcome.REJECTED) ? Outcome.REJECTED : Outcome.SUCCEEDED })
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
