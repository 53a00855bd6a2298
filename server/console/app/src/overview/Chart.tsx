import { Box, Center, Group, Loader, Text } from "@mantine/core";
import { lazy, Suspense, type ReactNode } from "react";
import classes from "./overview.module.css";
import { Swatch } from "./Swatch";
import { type PlotProps } from "./traffic";

const Plot = lazy(() => import("./Plot"));

const height = 190;

/** A time series chart with its legend. It shows `empty` if there is no series. */
export function Chart({ empty, ...plot }: PlotProps & { readonly empty: string }): ReactNode {
  if (plot.series.length === 0) {
    return (
      <Center h={height} c="dimmed" fz="sm">
        {empty}
      </Center>
    );
  }
  return (
    <Box component="figure" aria-label={plot.label} m={0} px="md" pb="sm">
      <Box h={height}>
        <Suspense
          fallback={
            <Center h="100%">
              <Loader size="sm" aria-label="Loading" />
            </Center>
          }
        >
          <Plot {...plot} />
        </Suspense>
      </Box>
      <figcaption className={classes["legend"]}>
        {plot.series.map((s) => (
          <Group key={s.key} gap={6} wrap="nowrap">
            <Swatch color={s.color} />
            <Text size="xs" c="dimmed">
              {s.label}
            </Text>
            <Text size="xs" fw={600}>
              {s.summary}
            </Text>
          </Group>
        ))}
      </figcaption>
    </Box>
  );
}
