import { Alert, Text } from "@mantine/core";
import { useMutation } from "@tanstack/react-query";
import { useState, type ReactNode } from "react";

/** Shows the server's warnings about a change that weakens a guarantee or reveals more. */
export function Warnings({ warnings }: { readonly warnings: readonly string[] }): ReactNode {
  if (warnings.length === 0) return null;
  return (
    <Alert color="yellow" title="Check before you save">
      {warnings.map((warning) => (
        <Text size="sm" key={warning}>
          {warning.replace(/^./, (first) => first.toUpperCase())}.
        </Text>
      ))}
    </Alert>
  );
}

interface CheckedChange {
  readonly warnings: readonly string[];
  /** Props for a ChangeForm. */
  readonly form: {
    readonly button: string;
    readonly error: unknown;
    readonly busy: boolean;
    readonly submit: (reason: string) => void;
  };
}

/** Saves a change after a dry run. If that has warnings, the user must submit the same inputs again. */
export function useCheckedChange<Response extends { readonly warnings: readonly string[] }>(
  inputs: unknown,
  send: (reason: string, dryRun: boolean) => Promise<Response>,
  onSaved: (response: Response) => void,
): CheckedChange {
  const key = JSON.stringify(inputs);
  const [checked, setChecked] = useState<{ readonly key: string; readonly warnings: readonly string[] }>();
  const { mutate, error, isPending } = useMutation({
    mutationFn: async (reason: string) => {
      if (checked?.key !== key) {
        const { warnings } = await send(reason, true);
        setChecked({ key, warnings });
        if (warnings.length > 0) return;
      }
      onSaved(await send(reason, false));
    },
  });
  const warnings = checked?.key === key ? checked.warnings : [];
  return { warnings, form: { button: warnings.length > 0 ? "Save anyway" : "Save", error, busy: isPending, submit: mutate } };
}
