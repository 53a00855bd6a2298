import { createClient } from "@connectrpc/connect";
import { useTransport } from "@connectrpc/connect-query";
import { Button, Checkbox, Group, Input, Modal, NativeSelect, Progress, Stack, Text } from "@mantine/core";
import { useMutation, type UseMutationResult } from "@tanstack/react-query";
import { useState, type ReactNode } from "react";
import { useAuth } from "../app/auth-context";
import { ChangeForm } from "../components/ChangeForm";
import { ClaimFileService, RowAction } from "../gen/warifu/v1/claim_file_pb";
import { changesOf, type FileJob, readFile, type Report, sendFile } from "./claim-file";
import { fileEncodings } from "./file-encodings";
import { FileReport } from "./FileReport";
import { useClaimsChanged } from "./useClaimsChanged";

const defaultActions = [
  { value: "skip", label: "Leave them in doubt", action: RowAction.UNSPECIFIED },
  { value: "resolve", label: "Resolve all: the work happened", action: RowAction.RESOLVE },
  { value: "retry", label: "Retry all: the work did not happen", action: RowAction.RETRY },
  { value: "reject", label: "Reject all: the work failed for good", action: RowAction.REJECT },
] as const;

interface Choice {
  readonly file: File | undefined;
  readonly encoding: string;
  readonly defaultAction: RowAction;
  readonly skipSteps: boolean;
}

type ChosenFile = Choice & { readonly file: File };

interface Preview {
  /** The bytes that were checked, so that a later edit of the file is not applied unseen. */
  readonly job: FileJob;
  readonly report: Report;
}

interface FileRequests {
  readonly preview: UseMutationResult<Preview, Error, ChosenFile>;
  readonly apply: UseMutationResult<Report, Error, FileJob>;
  readonly share: number;
}

function useFileRequests(): FileRequests {
  const { tenant } = useAuth();
  const files = createClient(ClaimFileService, useTransport());
  const [share, setShare] = useState(0);
  const preview = useMutation({
    onMutate: () => setShare(0),
    mutationFn: async ({ file, encoding, defaultAction, skipSteps }: ChosenFile) => {
      const job = { tenant, data: await readFile(file), encoding, defaultAction, skipSteps, reason: "", dryRun: true };
      return { job, report: await sendFile(files, job, setShare) };
    },
  });
  const apply = useMutation({
    onMutate: () => setShare(0),
    mutationFn: (job: FileJob) => sendFile(files, job, setShare),
    onSettled: useClaimsChanged(),
  });
  return { preview, apply, share };
}

/** Previews an exported file with its action column filled in, and applies it. */
export function ResolveFileDialog({ close }: { readonly close: () => void }): ReactNode {
  const { preview, apply, share } = useFileRequests();
  const [choice, setChoice] = useState<Choice>({ file: undefined, encoding: "", defaultAction: RowAction.UNSPECIFIED, skipSteps: false });
  const choose = (next: Choice): void => {
    setChoice(next);
    apply.reset();
    if (next.file === undefined) preview.reset();
    else preview.mutate({ ...next, file: next.file });
  };
  if (apply.data !== undefined) return <Outcome report={apply.data} close={close} />;
  const checked = preview.data;
  return (
    <ChangeForm
      title="Resolve from a file"
      button="Apply"
      error={apply.error ?? preview.error}
      busy={apply.isPending}
      ready={checked?.report.invalid.length === 0 && changesOf(checked.report) > 0}
      submit={(reason) => checked !== undefined && apply.mutate({ ...checked.job, reason, dryRun: false })}
      close={close}
    >
      <Inputs choice={choice} disabled={apply.isPending} onChange={choose} />
      {(preview.isPending || apply.isPending) && <Progress value={100 * share} aria-label="Progress" />}
      {checked !== undefined && <FileReport report={checked.report} applied={false} />}
      {apply.isError && <Text size="sm">Some rows may have been applied. Applying the file again is safe.</Text>}
    </ChangeForm>
  );
}

interface InputsProps {
  readonly choice: Choice;
  readonly disabled: boolean;
  readonly onChange: (choice: Choice) => void;
}

function Inputs({ choice, disabled, onChange }: InputsProps): ReactNode {
  return (
    <>
      <Input.Wrapper id="claim-file" label="CSV file" description="An export whose action column says resolve, retry or reject.">
        <input
          id="claim-file"
          type="file"
          accept=".csv,.tsv,.txt"
          disabled={disabled}
          // Without this, choosing the same file again after correcting it would fire no event.
          onClick={(event) => {
            event.currentTarget.value = "";
            onChange({ ...choice, file: undefined });
          }}
          onChange={(event) => onChange({ ...choice, file: event.currentTarget.files?.[0] })}
        />
      </Input.Wrapper>
      <NativeSelect
        label="Encoding"
        disabled={disabled}
        data={fileEncodings}
        value={choice.encoding}
        onChange={({ currentTarget: { value } }) => onChange({ ...choice, encoding: value })}
      />
      <NativeSelect
        label="Rows without an action"
        disabled={disabled}
        data={defaultActions.map(({ value, label }) => ({ value, label }))}
        onChange={({ currentTarget: { selectedIndex } }) =>
          onChange({ ...choice, defaultAction: defaultActions[selectedIndex]?.action ?? RowAction.UNSPECIFIED })
        }
      />
      <Checkbox
        label="Skip the remaining steps"
        description="Allows rows that complete or reject a whole event while one of its steps is open."
        disabled={disabled}
        checked={choice.skipSteps}
        onChange={({ currentTarget: { checked } }) => onChange({ ...choice, skipSteps: checked })}
      />
    </>
  );
}

function Outcome({ report, close }: { readonly report: Report; readonly close: () => void }): ReactNode {
  return (
    <Modal opened onClose={close} title="Resolve from a file" size="lg">
      <Stack>
        <FileReport report={report} applied />
        <Group justify="flex-end">
          <Button onClick={close}>Done</Button>
        </Group>
      </Stack>
    </Modal>
  );
}
