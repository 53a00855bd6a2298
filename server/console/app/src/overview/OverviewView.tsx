import { useQuery } from "@connectrpc/connect-query";
import { Alert, Box, Button, Group, Loader } from "@mantine/core";
import { getRouteApi } from "@tanstack/react-router";
import { X } from "lucide-react";
import { type ReactNode } from "react";
import { hasScope } from "../api/session";
import { ExampleClaim } from "../components/ExampleClaim";
import { Page } from "../components/Page";
import { ErrorAlert } from "../components/ErrorAlert";
import { useAutoRefresh } from "../app/settings";
import { EscapedCode } from "../components/formatted-text";
import { useAuth } from "../app/auth-context";
import { OverviewService } from "../gen/warifu/v1/overview_pb";
import { PlatformHome } from "../platform/PlatformHome";
import { ConsumersPanel } from "./ConsumersPanel";
import { MostRedelivered, RecentProblems } from "./event-panels";
import classes from "./overview.module.css";
import { Panel } from "./Panel";
import { parseRange, type Range } from "./traffic";
import { useTraffic } from "./useTraffic";
import { DecisionChart, RangePicker, Tiles } from "./traffic-widgets";

const route = getRouteApi("/overview");

export function OverviewView(): ReactNode {
  const { session, tenant } = useAuth();
  const search = route.useSearch();
  const range = parseRange(search.range);
  const consumer = search.consumer ?? "";
  if (session.platform && tenant === "") return <PlatformHome range={range} />;
  return (
    <Page
      title="Overview"
      intro="Claim traffic and problems across all servers."
      actions={
        <Group gap="xs" maw="100%">
          {consumer !== "" && <ConsumerFilter consumer={consumer} />}
          <RangePicker range={range} />
        </Group>
      }
    >
      <TenantOverview range={range} consumer={consumer} />
    </Page>
  );
}

function ConsumerFilter({ consumer }: { readonly consumer: string }): ReactNode {
  const navigate = route.useNavigate();
  return (
    <Button
      variant="light"
      size="xs"
      maw="100%"
      title="Show all consumers"
      rightSection={<X size={14} aria-hidden />}
      onClick={() => void navigate({ search: (old) => ({ ...old, consumer: undefined }) })}
    >
      Consumer:&nbsp;
      <EscapedCode text={consumer} />
    </Button>
  );
}

function TenantOverview({ range, consumer }: { readonly range: Range; readonly consumer: string }): ReactNode {
  const { session, tenant } = useAuth();
  // An API key without the read scope may see counts but not individual events.
  const canRead = hasScope(session, "read");
  const traffic = useTraffic(range, consumer);
  const current = useQuery(OverviewService.method.getOverview, { tenant }, useAutoRefresh());
  const failed = [traffic.query, current].find((query) => query.error !== null);
  if (traffic.query.isPending) return <Loader aria-label="Loading" />;
  return (
    <>
      {failed !== undefined && <ErrorAlert error={failed.error} onRetry={() => void failed.refetch()} />}
      <Tiles traffic={traffic} currentCounts={current.data?.standing} linked={canRead} />
      {traffic.data?.series.length === 0 && (
        <Panel title="No claims in this range" hint="Choose a longer range, or send a claim. It appears here within seconds.">
          <Box px="md" pb="md">
            <ExampleClaim />
          </Box>
        </Panel>
      )}
      {traffic.data !== undefined && traffic.data.series.length > 0 && (
        <>
          <div className={classes["split"]}>
            <DecisionChart traffic={traffic.data} />
            <DecisionChart traffic={traffic.data} problemsOnly />
          </div>
          <ConsumersPanel traffic={traffic} />
        </>
      )}
      {canRead ? (
        <div className={classes["halves"]}>
          <RecentProblems consumer={consumer} />
          <MostRedelivered consumer={consumer} />
        </div>
      ) : (
        <Alert role="note">To see recent problems and other events, sign in with an API key that has the read scope.</Alert>
      )}
    </>
  );
}
