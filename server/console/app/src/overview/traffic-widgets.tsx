import { Alert, Paper, SegmentedControl, SimpleGrid, Text } from "@mantine/core";
import { getRouteApi, Link } from "@tanstack/react-router";
import { type ReactNode } from "react";
import { type GetTrafficResponse } from "../gen/warifu/v1/activity_pb";
import { type Standing } from "../gen/warifu/v1/overview_pb";
import { formatCount } from "../format/numbers-and-bytes";
import { formatMillis } from "../format/time";
import { Chart } from "./Chart";
import { type Column } from "./PanelTable";
import classes from "./overview.module.css";
import { Panel } from "./Panel";
import {
  decisions,
  describeObserved,
  formatRatio,
  parseRange,
  type Range,
  ranges,
  summarize,
  timeline,
  total,
  type Totals,
} from "./traffic";
import { type Traffic } from "./useTraffic";

// Components shared by the tenant overview and the platform overview.

const route = getRouteApi("/overview");

export function RangePicker({ range }: { readonly range: Range }): ReactNode {
  const navigate = route.useNavigate();
  return (
    <SegmentedControl
      size="sm"
      withItemsBorders={false}
      bd="1px solid var(--border-color)"
      p={2}
      aria-label="Time range"
      data={Object.keys(ranges)}
      value={range}
      onChange={(value) => void navigate({ search: (old) => ({ ...old, range: parseRange(value) }) })}
    />
  );
}

interface TileProps {
  readonly label: string;
  readonly value: number | bigint | undefined;
  readonly hint: ReactNode;
  /** Highlights the value as needing attention if it is above zero. */
  readonly alarm?: boolean;
}

function Tile({ label, value, hint, alarm = false }: TileProps): ReactNode {
  const text = value === undefined ? "–" : formatCount(value);
  return (
    <Paper withBorder px="md" py="sm" role="group" aria-label={label}>
      <Text size="xs" c="dimmed" fw={600}>
        {label}
      </Text>
      <div className={classes["value"]} data-testid="value" data-long={text.length > 9 || undefined}>
        <span className={alarm && value !== undefined && value > 0 ? classes["alarm"] : undefined}>{text}</span>
      </div>
      <Text size="xs" c="dimmed">
        {hint}
      </Text>
    </Paper>
  );
}

interface TilesProps {
  readonly traffic: Traffic;
  /** The numbers of active leases and events in doubt right now, regardless of the selected time range and consumer. */
  readonly currentCounts: Standing | undefined;
  /** Whether the user can open the lists of claims. */
  readonly linked: boolean;
}

export function Tiles({ traffic, currentCounts, linked }: TilesProps): ReactNode {
  const sum = traffic.data === undefined ? undefined : summarize(traffic.data.totals);
  const share = (n: number | undefined): string =>
    formatRatio(n === undefined || sum === undefined || sum.claims === 0 ? undefined : n / sum.claims);
  const now = (link: ReactNode): ReactNode => (linked ? <>Now · {link}</> : "Now");
  return (
    <SimpleGrid cols={{ base: 2, xs: 3, lg: 6 }} spacing={{ base: "xs", sm: "md" }}>
      <Tile label="Claims" value={sum?.claims} hint={`${traffic.rate((recent) => recent.totals)} over 5 min`} />
      <Tile label="Granted" value={sum?.granted} hint={`${share(sum?.granted)} of claims`} />
      <Tile label="Duplicates" value={sum?.duplicates} hint={`${formatRatio(sum?.duplicateRatio)} duplicate ratio`} />
      <Tile label="Problems" value={sum?.problems} hint={`${share(sum?.problems)} of claims`} alarm />
      <Tile
        label="Active leases"
        value={currentCounts?.liveLeases}
        hint={now(
          <Link to="/claims" search={{ state: "IN_PROGRESS" }}>
            View all
          </Link>,
        )}
      />
      <Tile
        label="In doubt"
        value={currentCounts?.inDoubt}
        hint={now(
          <Link to="/in-doubt">
            Review all
          </Link>,
        )}
        alarm
      />
      <ObservedNotice totals={traffic.data?.totals ?? []} />
    </SimpleGrid>
  );
}

function ObservedNotice({ totals }: { readonly totals: Totals }): ReactNode {
  const text = describeObserved(totals);
  if (text === undefined) return null;
  return (
    <Alert color="blue" title="Observe mode" role="status" style={{ gridColumn: "1 / -1" }}>
      {text}
    </Alert>
  );
}

function DuplicateRatio({ totals }: { readonly totals: Totals }): ReactNode {
  const observed = total(totals, (d) => d === "observed_duplicate");
  return (
    <>
      {formatRatio(summarize(totals).duplicateRatio)}
      {observed > 0 && (
        <Text size="xs" c="dimmed">
          {formatCount(observed)} observed, not prevented
        </Text>
      )}
    </>
  );
}

interface DecisionChartProps {
  readonly traffic: GetTrafficResponse;
  /** Shows only the decisions that indicate a problem. They are too rare to see in the chart of all decisions. */
  readonly problemsOnly?: boolean;
}

export function DecisionChart({ traffic, problemsOnly = false }: DecisionChartProps): ReactNode {
  const steps = timeline(traffic);
  const title = problemsOnly ? "Problems by decision" : "Claims by decision";
  const series = decisions
    .map((d) => ({ ...d, total: total(traffic.totals, (key) => key === d.key) }))
    .filter((d) => d.total > 0 && (d.problem || !problemsOnly))
    .map((d) => ({ ...d, summary: formatCount(d.total) }));
  const step = steps.stepMs === 60_000 ? "minute" : steps.stepMs === 3_600_000 ? "hour" : formatMillis(steps.stepMs);
  const trimmed = !problemsOnly && steps.points.length < traffic.steps;
  return (
    <Panel title={title} hint={`Per ${step}.${trimmed ? " No earlier claims in this range." : ""}`}>
      <Chart
        label={title}
        kind="bars"
        series={series}
        timeline={steps}
        format={formatCount}
        empty={problemsOnly ? "No problems in this range." : "No claims in this range."}
      />
    </Panel>
  );
}

/** The traffic columns of a table of consumers or tenants. */
export function trafficColumns<Row extends { readonly totals: Totals }>(rate: (row: Row) => string): Column<Row>[] {
  return [
    { label: "Claims", numeric: true, cell: (row) => formatCount(summarize(row.totals).claims) },
    { label: "Rate (5 min)", numeric: true, secondary: true, cell: rate },
    { label: "Duplicate ratio", numeric: true, secondary: true, cell: (row) => <DuplicateRatio totals={row.totals} /> },
    {
      label: "Problems",
      numeric: true,
      cell: (row) => {
        const { problems } = summarize(row.totals);
        return <span className={problems > 0 ? classes["alarm"] : undefined}>{formatCount(problems)}</span>;
      },
    },
  ];
}
