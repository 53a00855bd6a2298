import { Badge, Button, Group, Table } from "@mantine/core";
import { useState, type ReactNode } from "react";
import { hasScope } from "../api/session";
import { useAuth } from "../app/auth-context";
import { useSettings } from "../app/settings";
import { DateTime, EscapedCode } from "../components/formatted-text";
import { omittedLabel } from "../format/claim";
import { decodeUtf8 } from "../format/numbers-and-bytes";
import { StepSource, StepStatus, type ClaimRecord, type Step } from "../gen/warifu/v1/claim_pb";
import { isRunning } from "./progress";
import { StepDialog, stepActions, type StepAction, type StepDecision } from "./StepDialog";
import { isUnfinished } from "./steps";

const statuses: Readonly<Record<StepStatus, { label: string; color: string; actions: readonly StepAction[] }>> = {
  [StepStatus.UNSPECIFIED]: { label: "Unknown", color: "gray", actions: [] },
  [StepStatus.STARTED]: { label: "Open", color: "red", actions: ["resolve", "retry"] },
  [StepStatus.FINISHED]: { label: "Finished", color: "green", actions: ["correct"] },
  [StepStatus.NO_EFFECT]: { label: "No effect", color: "gray", actions: [] },
};

const sources: Readonly<Record<StepSource, string>> = {
  [StepSource.UNSPECIFIED]: "–",
  [StepSource.WORKER]: "Worker",
  [StepSource.LOOKUP]: "Lookup",
  [StepSource.OPERATOR]: "Operator",
};

const resultCharsMax = 200;

/** Lists an event's steps. It offers no action while a worker may still report on them. */
export function ClaimSteps({ record, now }: { readonly record: ClaimRecord; readonly now: number }): ReactNode {
  const { session } = useAuth();
  // Snapshot the record when the dialog opens, so that auto-refresh cannot change the version being confirmed.
  const [open, setOpen] = useState<StepDecision | null>(null);
  const mayDecide = hasScope(session, "resolve") && isUnfinished(record) && !isRunning(record, now);
  return (
    <>
      {record.steps.length > 0 && (
        <Table aria-label="Steps" style={{ overflowWrap: "anywhere" }}>
          <Table.Thead>
            <Table.Tr>
              <Table.Th>Step</Table.Th>
              <Table.Th miw={110}>Status</Table.Th>
              <Table.Th>Since</Table.Th>
              <Table.Th miw={90}>Source</Table.Th>
              <Table.Th>Result</Table.Th>
            </Table.Tr>
          </Table.Thead>
          <Table.Tbody>
            {record.steps.map((step) => (
              <StepRow
                key={step.name}
                step={step}
                now={now}
                decide={mayDecide ? (action) => setOpen({ action, record, step: step.name }) : undefined}
              />
            ))}
          </Table.Tbody>
        </Table>
      )}
      {open !== null && <StepDialog decision={open} close={() => setOpen(null)} />}
    </>
  );
}

interface StepRowProps {
  readonly step: Step;
  readonly now: number;
  readonly decide: ((action: StepAction) => void) | undefined;
}

function StepRow({ step, now, decide }: StepRowProps): ReactNode {
  const { label, color, actions } = statuses[step.status];
  return (
    <Table.Tr>
      <Table.Td>
        <EscapedCode text={step.name} />
      </Table.Td>
      <Table.Td>
        <Badge color={color} variant="light">
          {label}
        </Badge>
      </Table.Td>
      <Table.Td>
        <DateTime at={step.savedAt} now={now} />
      </Table.Td>
      <Table.Td>{sources[step.source]}</Table.Td>
      <Table.Td>
        <Group gap="xs">
          <StepResult step={step} />
          {decide !== undefined &&
            actions.map((action) => (
              <Button key={action} size="compact-xs" variant="light" onClick={() => decide(action)}>
                {stepActions[action].label}…
              </Button>
            ))}
        </Group>
      </Table.Td>
    </Table.Tr>
  );
}

function StepResult({ step }: { readonly step: Step }): ReactNode {
  const { hideResults } = useSettings();
  const omitted = omittedLabel(step.resultOmitted);
  if (omitted !== undefined) return `Missing: ${omitted}`;
  if (step.result.length === 0) return null;
  if (hideResults) return "Hidden";
  const text = decodeUtf8(step.result) ?? "Not text";
  return <EscapedCode text={text.length > resultCharsMax ? `${text.slice(0, resultCharsMax)}…` : text} />;
}
