import { Alert, Button, Card, Center, Code, List, PasswordInput, Stack, Text, Title } from "@mantine/core";
import { useState, type ReactNode, type SubmitEvent } from "react";
import { ssoEnabled } from "./server-config";
import { Logo } from "../components/Logo";
import { signIn, type Session } from "../api/session";
import { signOnUrl } from "../api/sign-on";

/** The sign-in page. It exchanges an API key for a session and does not store the key. */
export function SignIn({ onSignedIn }: { readonly onSignedIn: (session: Session) => void }): ReactNode {
  const [key, setKey] = useState("");
  const [error, setError] = useState("");
  const [busy, setBusy] = useState(false);
  const submit = async (event: SubmitEvent): Promise<void> => {
    event.preventDefault();
    setBusy(true);
    try {
      const session = await signIn(key);
      setKey("");
      onSignedIn(session);
    } catch (err) {
      setError(err instanceof Error ? err.message : String(err));
    } finally {
      setBusy(false);
    }
  };
  return (
    <Center mih="100vh" p="md" component="main">
      <Card w={420} maw="100%" padding="xl" shadow="sm">
        <form onSubmit={(event) => void submit(event)}>
          <Stack>
            <Logo />
            <Title order={1} size="h3">
              Sign in to the console
            </Title>
            {ssoEnabled && (
              <Button component="a" href={signOnUrl()} variant="default">
                Sign in with SSO
              </Button>
            )}
            <PasswordInput
              label="API key"
              description="The key is exchanged for a session and is not stored in this browser."
              placeholder="wf_…"
              autoComplete="off"
              autoFocus
              required
              value={key}
              onChange={(event) => setKey(event.currentTarget.value)}
            />
            {error !== "" && (
              <Alert color="red" role="alert">
                {error}
              </Alert>
            )}
            <Button type="submit" loading={busy} disabled={key.trim() === ""}>
              Sign in
            </Button>
            <Text size="sm" c="dimmed">
              To get a key:
            </Text>
            <List size="sm" c="dimmed" mt={-12} spacing={2}>
              <List.Item>
                <Code>warifu dev</Code> prints one at startup.
              </List.Item>
              <List.Item>
                <Code>warifu keys bootstrap</Code> creates an installation’s first key.
              </List.Item>
              <List.Item>Your administrator can create one for you.</List.Item>
            </List>
          </Stack>
        </form>
      </Card>
    </Center>
  );
}
