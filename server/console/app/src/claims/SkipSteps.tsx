import { Alert, Checkbox } from "@mantine/core";
import { type ReactNode } from "react";

interface SkipStepsProps {
  /** What is half done, such as "This event is". */
  readonly subject: string;
  readonly checked: boolean;
  readonly onChange: (checked: boolean) => void;
}

/** Asks for confirmation before events that are half done are completed. */
export function SkipSteps({ subject, checked, onChange }: SkipStepsProps): ReactNode {
  return (
    <Alert color="red" title={`${subject} half done`}>
      The remaining steps of a completed event never run. To continue an event instead, resolve or retry its open step, or allow a
      retry.
      <Checkbox mt="xs" label="Skip the remaining steps" checked={checked} onChange={(e) => onChange(e.currentTarget.checked)} />
    </Alert>
  );
}
