import { Button, Group, Modal, Stack, TextInput } from "@mantine/core";
import { useState, type ReactNode } from "react";
import { ignoreDoubleClick } from "./double-click";
import { ErrorAlert } from "./ErrorAlert";

interface ChangeFormProps {
  readonly title: string;
  readonly button: string;
  readonly color?: string;
  readonly error: unknown;
  readonly busy: boolean;
  readonly ready: boolean;
  readonly submit: (reason: string) => void;
  readonly close: () => void;
  readonly children: ReactNode;
}

/** A dialog for an administrative change. It adds a required reason field for the audit log. */
export function ChangeForm({
  title,
  button,
  color = "cyan",
  error,
  busy,
  ready,
  submit,
  close,
  children,
}: ChangeFormProps): ReactNode {
  const [reason, setReason] = useState("");
  return (
    <Modal opened onClose={close} title={title} size="lg" {...lockWhileBusy(busy)}>
      <form
        onSubmit={(event) => {
          event.preventDefault();
          if (!busy) submit(reason);
        }}
      >
        <Stack>
          {children}
          <TextInput
            label="Reason"
            description="Recorded in the audit log."
            required
            maxLength={1000}
            value={reason}
            onChange={(event) => setReason(event.currentTarget.value)}
          />
          {error !== null && <ErrorAlert error={error} />}
          <Group justify="flex-end">
            <Button variant="default" onClick={close} disabled={busy}>
              Cancel
            </Button>
            <Button
              type="submit"
              color={color}
              loading={busy}
              disabled={!ready || reason.trim() === ""}
              onClick={ignoreDoubleClick}
            >
              {button}
            </Button>
          </Group>
        </Stack>
      </form>
    </Modal>
  );
}

/** Modal props that keep a dialog open during a request, so that the user cannot miss the response. */
export function lockWhileBusy(busy: boolean): { closeOnEscape: boolean; closeOnClickOutside: boolean; withCloseButton: boolean } {
  return { closeOnEscape: !busy, closeOnClickOutside: !busy, withCloseButton: !busy };
}
