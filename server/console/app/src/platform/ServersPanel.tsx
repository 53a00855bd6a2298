import { useQuery } from "@connectrpc/connect-query";
import { Alert, Badge, Text } from "@mantine/core";
import { type ReactNode } from "react";
import { useAutoRefresh } from "../app/settings";
import { TimeAgo, EscapedCode } from "../components/formatted-text";
import { type InstalledServer, OverviewService } from "../gen/warifu/v1/overview_pb";
import { PanelTable } from "../overview/PanelTable";
import { Panel } from "../overview/Panel";
import { formatRate } from "../overview/traffic";
import { formatDuration } from "../format/time";
import { formatLatency } from "./server-metrics";

/** The servers that share the store. */
export function ServersPanel(): ReactNode {
  const query = useQuery(OverviewService.method.listServers, {}, useAutoRefresh());
  const servers = query.data?.servers;
  const versions = [...new Set(servers?.map((s) => s.version).filter((v) => v !== ""))].sort();
  return (
    <Panel title="Servers" query={query}>
      {versions.length > 1 && (
        <Alert color="yellow" mx="md" mb="sm">
          Servers run different versions: {versions.join(", ")}. An upgrade is in progress or was left unfinished.
        </Alert>
      )}
      <PanelTable
        label="Servers"
        columns={[
          { label: "Server", cell: (s) => <Name server={s} /> },
          { label: "Status", cell: (s) => <Status server={s} /> },
          { label: "Started", numeric: true, secondary: true, cell: (s) => <TimeAgo at={s.startTime} now={query.dataUpdatedAt} /> },
          { label: "Rate", numeric: true, cell: (s) => formatRate(s.claimsPerSecond) },
          { label: "p99", numeric: true, secondary: true, cell: (s) => (s.p99Seconds > 0 ? formatLatency(1000 * s.p99Seconds) : "–") },
        ]}
        rows={servers}
        rowKey={(s) => s.id}
        empty="No server has sent a heartbeat yet."
        limit={10}
        notable={(s) => s.silent}
      />
    </Panel>
  );
}

function Name({ server }: { readonly server: InstalledServer }): ReactNode {
  return (
    <div title={server.id}>
      <EscapedCode text={server.name === "" ? server.id : server.name} />
      <Text size="xs" c="dimmed">
        <EscapedCode text={server.version} />
        {server.answers && " · responded to this page"}
      </Text>
    </div>
  );
}

function Status({ server }: { readonly server: InstalledServer }): ReactNode {
  const [label, color] = server.silent ? ["Unresponsive", "red"] : server.draining ? ["Draining", "yellow"] : ["Up", "green"];
  return (
    <>
      <Badge variant="light" color={color}>
        {label}
      </Badge>
      {server.silent && (
        <Text size="xs" c="dimmed">
          No heartbeat for {formatDuration(server.heard)}
        </Text>
      )}
    </>
  );
}
