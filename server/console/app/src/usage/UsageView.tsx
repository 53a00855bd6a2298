import { useQuery } from "@connectrpc/connect-query";
import { Loader, Paper, Progress, SimpleGrid, Text } from "@mantine/core";
import { Link } from "@tanstack/react-router";
import { type ReactNode } from "react";
import { Page } from "../app/Page";
import { ProblemNote } from "../app/ProblemNote";
import { useLive } from "../app/settings";
import { Ago, Foreign } from "../app/Shown";
import { useWho } from "../app/who";
import { TenantAdminService, type ConsumerUsage, type Usage } from "../gen/warifu/v1/admin_pb";
import { type Column, PanelTable } from "../overview/PanelTable";
import classes from "../overview/overview.module.css";
import { Panel } from "../overview/Panel";
import { count, size } from "../words/bytes";

const labels: Readonly<Record<string, string>> = {
  requests: "Requests per second",
  items: "Items per second",
  live_leases: "Active leases",
  keys: "Retained events",
  bytes: "Storage",
  in_doubt: "Claims in doubt",
};

/** How much of a quota is used, in percent. Undefined if there is no limit. */
export function fullness(usage: Pick<Usage, "used" | "limit">): number | undefined {
  return usage.limit === 0n ? undefined : Math.min(100, Number((usage.used * 1000n) / usage.limit) / 10);
}

const columns: readonly Column<ConsumerUsage>[] = [
  {
    label: "Consumer",
    cell: (c) =>
      c.consumer === "" ? (
        "Other consumers"
      ) : (
        <Link to="/claims" search={{ consumer: c.consumer }}>
          <Foreign text={c.consumer} />
        </Link>
      ),
  },
  { label: "Retained", numeric: true, cell: (c) => count(c.retainedKeys) },
  { label: "Active leases", numeric: true, secondary: true, cell: (c) => count(c.liveLeases) },
  {
    label: "In doubt",
    numeric: true,
    cell: (c) =>
      c.inDoubt > 0n && c.consumer !== "" ? (
        <Link to="/in-doubt" search={{ consumer: c.consumer }}>
          {count(c.inDoubt)}
        </Link>
      ) : (
        count(c.inDoubt)
      ),
  },
  { label: "Storage", numeric: true, secondary: true, cell: (c) => size(c.storedBytes) },
];

export function UsageView(): ReactNode {
  const { tenant } = useWho();
  const query = useQuery(TenantAdminService.method.getUsage, { tenant }, useLive());
  const countedAt = query.data?.countedAt;
  return (
    <Page title="Usage" intro="The tenant’s usage against its quotas. Rates cover the last minute on the server that responded.">
      {query.error !== null && <ProblemNote error={query.error} again={() => void query.refetch()} />}
      {query.isPending && <Loader aria-label="Loading" />}
      {query.data !== undefined && (
        <>
          <SimpleGrid cols={{ base: 2, sm: 3 }} spacing={{ base: "xs", sm: "md" }}>
            {query.data.usage.map((u) => (
              <Quota key={u.what} usage={u} />
            ))}
          </SimpleGrid>
          <Panel
            title="Usage by consumer"
            hint={
              countedAt !== undefined && (
                <>
                  Counted <Ago at={countedAt} now={query.dataUpdatedAt} />.
                </>
              )
            }
          >
            <PanelTable
              label="Usage by consumer"
              columns={columns}
              rows={query.data.consumers}
              rowKey={(c) => c.consumer}
              empty="No usage counted yet. The server counts stored records periodically."
            />
          </Panel>
        </>
      )}
    </Page>
  );
}

function Quota({ usage }: { readonly usage: Usage }): ReactNode {
  const label = labels[usage.what] ?? usage.what;
  const format = usage.what === "bytes" ? size : count;
  const full = fullness(usage);
  return (
    <Paper withBorder px="md" py="sm" role="group" aria-label={label}>
      <Text size="xs" c="dimmed" fw={600}>
        {label}
      </Text>
      <div className={classes["value"]}>{format(usage.used)}</div>
      <Text size="xs" c="dimmed">
        {full === undefined ? "No limit" : `${full}% of ${format(usage.limit)}`}
      </Text>
      {full !== undefined && (
        <Progress mt={6} size="sm" value={full} color={full >= 90 ? "red" : full >= 75 ? "yellow" : "teal"} aria-label="Quota used" />
      )}
    </Paper>
  );
}
