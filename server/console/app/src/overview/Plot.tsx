import { Group, Paper, Text } from "@mantine/core";
import { type ReactNode } from "react";
import { Bar, CartesianGrid, ComposedChart, Line, Tooltip, XAxis, YAxis } from "recharts";
import { useSettings } from "../app/settings";
import { stepLabel, timeTicks } from "./time-axis";
import { Swatch } from "./Swatch";
import classes from "./overview.module.css";
import { type PlotProps, type Point } from "./traffic";

const tick = { fill: "var(--mantine-color-dimmed)", fontSize: 11 };
const rule = "var(--mantine-color-default-border)";
const compact = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });

/** Draws a chart. No other module imports recharts, so that the library loads on demand. */
export default function Plot(props: PlotProps): ReactNode {
  const { label, kind, series, timeline, format } = props;
  const { zone } = useSettings();
  const ticks = timeTicks(
    timeline.points.map((p) => p.time),
    timeline.stepMs,
    zone,
  );
  return (
    <ComposedChart
      responsive
      width="100%"
      height="100%"
      data={timeline.points}
      margin={{ top: 8, right: 12, bottom: 0, left: 0 }}
      barCategoryGap="12%"
      aria-label={`${label}. Use the arrow keys to read each step.`}
    >
      <CartesianGrid vertical={false} stroke={rule} strokeOpacity={0.6} strokeDasharray="3 3" />
      <XAxis
        dataKey="time"
        ticks={[...ticks.keys()]}
        tickFormatter={(time: number) => ticks.get(time) ?? ""}
        interval="equidistantPreserveStart"
        minTickGap={12}
        tick={tick}
        stroke={rule}
        height={24}
      />
      <YAxis
        width="auto"
        allowDecimals={kind === "lines"}
        tickFormatter={(n: number) => (kind === "lines" ? format(n) : compact.format(n))}
        tick={tick}
        axisLine={false}
        tickLine={false}
      />
      <Tooltip
        isAnimationActive={false}
        cursor={{ stroke: "var(--mantine-color-dimmed)", strokeDasharray: "3 3" }}
        content={({ active, label: time }) => {
          const point = timeline.points.find((p) => p.time === time);
          return active && point !== undefined && <StepDetails {...props} point={point} />;
        }}
      />
      {series.map(({ key, color }) =>
        kind === "bars" ? (
          <Bar key={key} dataKey={`values.${key}`} stackId="all" fill={color} maxBarSize={40} isAnimationActive={false} />
        ) : (
          <Line
            key={key}
            dataKey={`values.${key}`}
            stroke={color}
            strokeWidth={1.5}
            // Without a dot, an isolated data point would be invisible.
            dot={{ r: 1, fill: color }}
            isAnimationActive={false}
          />
        ),
      )}
    </ComposedChart>
  );
}

function StepDetails({ point, series, timeline, format }: PlotProps & { readonly point: Point }): ReactNode {
  const { zone } = useSettings();
  return (
    <Paper withBorder shadow="md" px="sm" py="xs" role="status" className={classes["tooltip"]}>
      <Text size="xs" fw={600} mb={4}>
        {stepLabel(point.time, timeline.stepMs, zone)}
      </Text>
      {series.map(({ key, label, color }) => {
        const value = point.values[key];
        return (
          <Group key={key} gap={6} wrap="nowrap">
            <Swatch color={color} />
            <Text size="xs">{label}</Text>
            <Text size="xs" fw={600} ml="auto" pl="md">
              {value === undefined ? "–" : format(value)}
            </Text>
          </Group>
        );
      })}
    </Paper>
  );
}
