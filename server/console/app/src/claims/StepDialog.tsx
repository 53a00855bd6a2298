import { createClient } from "@connectrpc/connect";
import { useTransport } from "@connectrpc/connect-query";
import { Text, Textarea } from "@mantine/core";
import { notifications } from "@mantine/notifications";
import { useMutation } from "@tanstack/react-query";
import { useState, type ReactNode } from "react";
import { useAuth } from "../app/auth-context";
import { ChangeForm } from "../components/ChangeForm";
import { EscapedCode } from "../components/formatted-text";
import { ClaimAdminService, Resolution } from "../gen/warifu/v1/admin_pb";
import { type ClaimRecord } from "../gen/warifu/v1/claim_pb";
import { openSteps } from "./steps";
import { useClaimsChanged } from "./useClaimsChanged";

export const stepActions = {
  resolve: {
    label: "Resolve step",
    resolution: Resolution.RESOLVE_STEP,
    effect: "counts as finished, and does not run again.",
    done: "The step is resolved.",
  },
  retry: {
    label: "Retry step",
    resolution: Resolution.RETRY_STEP,
    effect: "runs again. If it already took effect, it takes effect twice.",
    done: "The step may run again.",
  },
  correct: {
    label: "Correct result",
    resolution: Resolution.CORRECT_STEP,
    effect: "stays finished, and its result is replaced.",
    done: "The result is corrected.",
  },
} as const;

export type StepAction = keyof typeof stepActions;

export interface StepDecision {
  readonly action: StepAction;
  readonly record: ClaimRecord;
  readonly step: string;
}

function isJson(text: string): boolean {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

/** Confirms a decision about one step. The server rejects it if the claim has changed. */
export function StepDialog({ decision, close }: { readonly decision: StepDecision; readonly close: () => void }): ReactNode {
  const { action, record, step } = decision;
  const { label, resolution, effect, done } = stepActions[action];
  const { tenant } = useAuth();
  const admin = createClient(ClaimAdminService, useTransport());
  const [result, setResult] = useState("");
  const submit = async (reason: string): Promise<void> => {
    const { consumer, eventId, fence: expectedFence, state: expectedState } = record;
    const stepResult = new TextEncoder().encode(result);
    await admin.resolveClaim({ tenant, consumer, eventId, expectedFence, expectedState, reason, resolution, step, stepResult });
    notifications.show({ message: done });
    close();
  };
  const { mutate, error, isPending } = useMutation({ mutationFn: submit, onSettled: useClaimsChanged() });
  const ready = action === "retry" || isJson(result);
  return (
    <ChangeForm title={label} button={label} error={error} busy={isPending} ready={ready} submit={mutate} close={close}>
      <Text size="sm">
        Step <EscapedCode text={step} /> of event <EscapedCode text={record.eventId} /> {effect}{" "}
        {openSteps(record).some((name) => name !== step)
          ? "The claim stays in doubt, because another step is open."
          : "The claim is released, and the next delivery runs every step that has not finished."}
      </Text>
      {action !== "retry" && (
        <Textarea
          label="Result"
          description='The JSON that the step would have returned, such as "ch_81" with its quotes, or null.'
          required
          autosize
          minRows={2}
          maxRows={8}
          data-autofocus
          error={result !== "" && !ready ? "This is not JSON." : undefined}
          value={result}
          onChange={(event) => setResult(event.currentTarget.value)}
        />
      )}
    </ChangeForm>
  );
}
