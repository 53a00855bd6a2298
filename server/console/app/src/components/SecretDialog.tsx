import { Alert, Button, Code, CopyButton, Group, Modal, Stack } from "@mantine/core";
import { useEffect, useSyncExternalStore, type ReactNode } from "react";
import { downloadFile } from "../app/download";
import { lockWhileBusy } from "./ChangeForm";

interface Secret {
  readonly title: string;
  readonly advice: string;
  readonly text: string;
  readonly fileName: string;
}

// Secrets are kept outside the signed-in pages. Rotating the session's key can end the session, which removes those pages.
let secrets: readonly Secret[] = [];
const listeners = new Set<() => void>();

function setSecrets(next: readonly Secret[]): void {
  secrets = next;
  for (const listener of listeners) listener();
}

function subscribe(listener: () => void): () => void {
  listeners.add(listener);
  return () => listeners.delete(listener);
}

/** Shows a secret that cannot be retrieved again, until the user dismisses it. */
export function showSecret(secret: Secret): void {
  setSecrets([...secrets, secret]);
}

/** Renders the secrets that were passed to showSecret, one at a time. Only the Done button closes it. */
export function SecretDialog(): ReactNode {
  const secret = useSyncExternalStore(subscribe, () => secrets[0]);
  useEffect(() => {
    if (secret === undefined) return undefined;
    // A reload or a redirect to the sign-on provider would lose the secret.
    const askFirst = (event: Event): void => event.preventDefault();
    window.addEventListener("beforeunload", askFirst);
    return () => window.removeEventListener("beforeunload", askFirst);
  }, [secret]);
  if (secret === undefined) return null;
  const { title, advice, text, fileName } = secret;
  const dismiss = (): void => setSecrets(secrets.filter((s) => s !== secret));
  return (
    <Modal opened onClose={dismiss} title={title} size="lg" {...lockWhileBusy(true)}>
      <Stack>
        <Alert color="yellow" title="Copy it now">
          It cannot be shown again. {advice}
        </Alert>
        <Code block aria-label="Secret">
          {text}
        </Code>
        <Group justify="flex-end">
          <Button variant="default" onClick={() => downloadFile(fileName, "text/plain", text)}>
            Download
          </Button>
          <CopyButton value={text}>
            {({ copied, copy }) => (
              <Button variant="default" onClick={copy}>
                {copied ? "Copied" : "Copy"}
              </Button>
            )}
          </CopyButton>
          <Button onClick={dismiss}>Done</Button>
        </Group>
      </Stack>
    </Modal>
  );
}
