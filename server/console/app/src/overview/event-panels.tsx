import { useQuery } from "@connectrpc/connect-query";
import { Badge, Text } from "@mantine/core";
import { Link } from "@tanstack/react-router";
import { type ReactNode } from "react";
import { useAutoRefresh } from "../app/settings";
import { TimeAgo, EscapedCode } from "../components/formatted-text";
import { useAuth } from "../app/auth-context";
import { type Problem, ProblemService } from "../gen/warifu/v1/activity_pb";
import { Decision } from "../gen/warifu/v1/claim_pb";
import { OverviewService } from "../gen/warifu/v1/overview_pb";
import { formatCount } from "../format/numbers-and-bytes";
import { PanelTable } from "./PanelTable";
import { Panel } from "./Panel";
import { decisions, total } from "./traffic";

const shownRows = 6;

const kinds: Readonly<Partial<Record<Decision, readonly [label: string, color: string]>>> = {
  [Decision.MISMATCH]: ["Mismatch", "orange"],
  [Decision.TOO_OLD]: ["Too old", "grape"],
  [Decision.IN_DOUBT]: ["In doubt", "red"],
  [Decision.GRANTED]: ["Takeover", "blue"],
};

export function RecentProblems({ consumer }: { readonly consumer: string }): ReactNode {
  const { tenant } = useAuth();
  const query = useQuery(ProblemService.method.listProblems, { tenant, consumer, limit: 50 }, useAutoRefresh());
  return (
    <Panel title="Recent problems" hint="Newest first, from all servers. Includes takeovers of expired leases." query={query}>
      <PanelTable
        label="Recent problems"
        columns={[
          { label: "Event", cell: (p) => <EventLink event={p} worker={p.caller?.worker ?? ""} /> },
          { label: "Problem", cell: (p) => <Kind problem={p} /> },
          { label: "Last seen", numeric: true, cell: (p) => <TimeAgo at={p.lastTime} now={query.dataUpdatedAt} /> },
        ]}
        rows={query.data?.problems}
        rowKey={(p) => `${p.decision}\n${p.consumer}\n${p.eventId}`}
        empty="No recent problems."
        limit={shownRows}
      />
    </Panel>
  );
}

function Kind({ problem }: { readonly problem: Problem }): ReactNode {
  const [label, color] = kinds[problem.decision] ?? ["Other", "gray"];
  const { count, observedCount } = problem;
  return (
    <>
      <Badge variant="light" color={color}>
        {label}
        {count > 1n && ` ×${formatCount(count)}`}
      </Badge>
      {observedCount > 0n && (
        <Text size="xs" c="dimmed">
          {observedCount < count ? `${formatCount(observedCount)} only observed` : "Only observed"}: the handler ran
        </Text>
      )}
    </>
  );
}

export function MostRedelivered({ consumer }: { readonly consumer: string }): ReactNode {
  const { tenant } = useAuth();
  const query = useQuery(OverviewService.method.listRepeats, { tenant, consumer, limit: 20 }, useAutoRefresh());
  return (
    <Panel title="Most redelivered" hint="The last hour, on the server that responded." query={query}>
      <PanelTable
        label="Most redelivered"
        columns={[
          { label: "Event", cell: (r) => <EventLink event={r} worker="" /> },
          {
            label: "Redeliveries",
            cell: (r) => (
              <>
                {formatCount(total(r.counts, () => true))}
                <Text size="xs" c="dimmed">
                  {r.counts
                    .map((c) => {
                      const label = decisions.find((d) => d.key === c.decision)?.label ?? c.decision;
                      return r.counts.length === 1 ? label : `${formatCount(c.count)} ${label.toLowerCase()}`;
                    })
                    .join(", ")}
                </Text>
              </>
            ),
          },
          { label: "Last seen", numeric: true, cell: (r) => <TimeAgo at={r.lastTime} now={query.dataUpdatedAt} /> },
        ]}
        rows={query.data?.repeats}
        rowKey={(r) => `${r.consumer}\n${r.eventId}`}
        empty="No redeliveries in the last hour."
        limit={shownRows}
      />
    </Panel>
  );
}

interface EventLinkProps {
  readonly event: { readonly consumer: string; readonly eventId: string };
  readonly worker: string;
}

function EventLink({ event: { consumer, eventId }, worker }: EventLinkProps): ReactNode {
  return (
    <>
      <Link to="/events" search={{ id: eventId, consumer }}>
        <EscapedCode text={eventId} />
      </Link>
      <Text size="xs" c="dimmed">
        <EscapedCode text={consumer} />
        {worker !== "" && (
          <>
            {" · "}
            <EscapedCode text={worker} />
          </>
        )}
      </Text>
    </>
  );
}
