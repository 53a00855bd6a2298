import { useQuery } from "@connectrpc/connect-query";
import { Drawer, List, Loader, Stack, Tabs, Text, Title } from "@mantine/core";
import { Link } from "@tanstack/react-router";
import { type ReactNode } from "react";
import { ErrorAlert } from "../components/ErrorAlert";
import { EscapedCode } from "../components/formatted-text";
import { useAutoRefresh } from "../app/settings";
import { useAuth } from "../app/auth-context";
import { TenantAdminService } from "../gen/warifu/v1/admin_pb";
import { ClaimService } from "../gen/warifu/v1/claim_pb";
import { describeGuarantees } from "./policy-guarantees";
import { PolicyForm } from "./PolicyForm";
import { RedeliveryStats } from "./RedeliveryStats";
import { WindowCalculator } from "./WindowCalculator";

export function ConsumerDrawer({ name, onClose }: { readonly name: string; readonly onClose: () => void }): ReactNode {
  return (
    <Drawer
      opened={name !== ""}
      onClose={onClose}
      position="right"
      size="xl"
      title={
        <Text span fw={600} size="lg">
          <EscapedCode text={name} />
        </Text>
      }
    >
      {name !== "" && <Details key={name} name={name} />}
    </Drawer>
  );
}

function Details({ name }: { readonly name: string }): ReactNode {
  const { tenant, session } = useAuth();
  // No auto-refresh: a new version of the consumer would reset the form while the user edits it.
  const query = useQuery(TenantAdminService.method.getConsumer, { tenant, name });
  const policy = useQuery(
    ClaimService.method.getPolicy,
    { consumer: name },
    { ...useAutoRefresh(), enabled: !session.platform && session.scopes.includes("claim") },
  );
  const errorAlert = query.error !== null && <ErrorAlert error={query.error} onRetry={() => void query.refetch()} />;
  const consumer = query.data?.consumer;
  if (errorAlert !== false && consumer === undefined) return errorAlert;
  if (consumer === undefined) return <Loader aria-label="Loading" />;
  const activePolicy = policy.data?.policy;
  return (
    <Stack>
      {errorAlert}
      {activePolicy !== undefined && (
        <section>
          <Title order={2} size="h5" mb="xs">
            Current guarantees
          </Title>
          <List size="sm" spacing={4}>
            {describeGuarantees(activePolicy).map((s) => (
              <List.Item key={s}>{s}</List.Item>
            ))}
          </List>
        </section>
      )}
      <Text size="sm">
        <Link to="/claims" search={{ consumer: name }}>
          View claims
        </Link>
        {" · "}
        <Link to="/in-doubt" search={{ consumer: name }}>
          View in-doubt claims
        </Link>
      </Text>
      <Tabs defaultValue="policy" keepMounted={false}>
        <Tabs.List>
          <Tabs.Tab value="policy">Policy</Tabs.Tab>
          <Tabs.Tab value="redelivery">Redeliveries</Tabs.Tab>
          <Tabs.Tab value="window">Window calculator</Tabs.Tab>
        </Tabs.List>
        {/* Stays mounted so that edits survive while the user consults the other tabs. */}
        <Tabs.Panel value="policy" pt="md" keepMounted>
          <PolicyForm
            key={String(consumer.version)}
            consumer={consumer}
            onSaved={() => {
              void query.refetch();
              void policy.refetch();
            }}
          />
        </Tabs.Panel>
        <Tabs.Panel value="redelivery" pt="md">
          <RedeliveryStats consumer={name} />
        </Tabs.Panel>
        <Tabs.Panel value="window" pt="md">
          <WindowCalculator />
        </Tabs.Panel>
      </Tabs>
    </Stack>
  );
}
