import { createClient } from "@connectrpc/connect";
import { useTransport } from "@connectrpc/connect-query";
import { Alert, Badge, Button, Card, Code, Group, Stack, Text, Timeline } from "@mantine/core";
import { Link } from "@tanstack/react-router";
import { FlaskConical } from "lucide-react";
import { useState, type ReactNode } from "react";
import { Empty, Page } from "../components/Page";
import { ErrorAlert } from "../components/ErrorAlert";
import { useAuth } from "../app/auth-context";
import { ClaimService } from "../gen/warifu/v1/claim_pb";
import { type Attempt, claim, complete, type Step, type Scenario } from "./simulated-worker";

// The lease of the worker in the "Crash a worker" demo. It is short because the demo waits for it to expire.
const crashLeaseSeconds = 2;

/** The playground's consumer, which keeps its events apart from real ones. */
const sandbox = "sandbox";

function newScenario(): Scenario {
  return { consumer: sandbox, eventId: `play-${crypto.randomUUID().slice(0, 8)}`, leaseSeconds: 300 };
}

export function PlaygroundView(): ReactNode {
  const { session } = useAuth();
  const claims = createClient(ClaimService, useTransport());
  const [scenario, setScenario] = useState(newScenario);
  const [steps, setSteps] = useState<readonly Step[]>([]);
  const [held, setHeld] = useState<Attempt | undefined>();
  const [error, setError] = useState<unknown>(null);
  const [busy, setBusy] = useState(false);

  const run = (action: () => Promise<void>): void => {
    setBusy(true);
    setError(null);
    action()
      .catch((err: unknown) => setError(err))
      .finally(() => setBusy(false));
  };
  const addStep = (step: Step): void => setSteps((all) => [...all, step]);
  const claimAs = (worker: string, content: string): void =>
    run(async () => {
      const { step, attempt } = await claim(claims, scenario, worker, content);
      addStep(step);
      if (attempt !== undefined) setHeld(attempt);
    });
  const finish = (attempt: Attempt): void => run(async () => addStep(await complete(claims, scenario, attempt, "reserved 3")));
  const crash = (): void =>
    run(async () => {
      const shortLease = { ...scenario, leaseSeconds: crashLeaseSeconds };
      const { step, attempt } = await claim(claims, shortLease, "worker A", "3 apples");
      addStep(step);
      if (attempt === undefined) return;
      setHeld(attempt);
      addStep({
        action: "worker A crashes",
        response: `its lease expires in ${crashLeaseSeconds} s`,
        explanation: "It reported no outcome, so its progress is unknown.",
      });
      await new Promise((resolve) => setTimeout(resolve, (crashLeaseSeconds + 0.5) * 1000));
      const next = await claim(claims, scenario, "worker B", "3 apples");
      addStep(next.step);
    });
  if (session.platform) return <Alert>Platform admin keys cannot claim events. Sign in with a tenant key.</Alert>;
  return (
    <Page
      title="Playground"
      intro={`Simulate two workers and a redelivering broker. The claims are real, and use the “${sandbox}” consumer.`}
      actions={
        <Button
          variant="default"
          disabled={busy}
          onClick={() => {
            setScenario(newScenario());
            setSteps([]);
            setHeld(undefined);
          }}
        >
          New event
        </Button>
      }
    >
      <Text size="sm">
        Event ID: <Code>{scenario.eventId}</Code>{" "}
        {steps.length > 0 && (
          <Link to="/events" search={{ id: scenario.eventId }}>
            View history
          </Link>
        )}
      </Text>
      <Group gap="xs">
        <Button disabled={busy} onClick={() => claimAs("worker A", "3 apples")}>
          Claim
        </Button>
        <Button disabled={busy} variant="default" onClick={() => claimAs("worker B", "3 apples")}>
          Redeliver
        </Button>
        <Button disabled={busy} variant="default" onClick={() => claimAs("worker B", "4 apples")}>
          Send different content
        </Button>
        <Button disabled={busy || held === undefined} variant="default" onClick={() => held !== undefined && finish(held)}>
          Complete
        </Button>
        <Button disabled={busy || steps.length > 0} variant="default" onClick={crash}>
          Crash a worker
        </Button>
      </Group>
      {error !== null && <ErrorAlert error={error} />}
      {steps.length === 0 ? (
        <Empty title="No requests yet" icon={FlaskConical}>
          Choose an action above to see how Warifu responds.
        </Empty>
      ) : (
        <Card padding="lg">
          <Timeline active={steps.length} bulletSize={14} lineWidth={2} aria-live="polite">
            {steps.map((step, i) => (
              <Timeline.Item key={i} title={<Text size="sm" fw={600}>{step.action}</Text>}>
                <Stack gap={4} mt={4}>
                  <Badge variant="light">{step.response}</Badge>
                  <Text size="sm" c="dimmed">
                    {step.explanation}
                  </Text>
                </Stack>
              </Timeline.Item>
            ))}
          </Timeline>
        </Card>
      )}
    </Page>
  );
}
