import { Alert, List, ScrollArea, Stack, Text } from "@mantine/core";
import { type ReactNode } from "react";
import { EscapedText } from "../components/formatted-text";
import { formatCount } from "../format/numbers-and-bytes";
import { changesOf, type NamedRow, type Report } from "./claim-file";
import { SampleRows } from "./SampleRows";

const namedRowsMax = 200;

/** Shows what a file would change, or has changed if `applied` is set. */
export function FileReport({ report, applied }: { readonly report: Report; readonly applied: boolean }): ReactNode {
  const counts: readonly (readonly [number, string])[] = [
    [report.resolved, applied ? "resolved" : "to resolve"],
    [report.retried, applied ? "retried" : "to retry"],
    [report.rejected, applied ? "rejected" : "to reject"],
    [report.alreadyResolved, "already resolved"],
    [report.skipped, "skipped"],
  ];
  const undecided = changesOf(report) + report.alreadyResolved + report.movedOn.length + report.invalid.length === 0;
  return (
    <Stack gap="xs">
      <Text aria-live="polite">{counts.flatMap(([n, label]) => (n > 0 ? [`${formatCount(n)} ${label}`] : [])).join(", ")}</Text>
      {undecided && <Alert color="yellow">No row has an action. Fill in the action column, or choose one for all rows.</Alert>}
      {!applied && <SampleRows report={report} />}
      <Rows
        color="red"
        title={applied ? "The run stopped at rows that have become invalid" : "Correct these rows first. Nothing was changed."}
        rows={report.invalid}
      />
      <Rows color="yellow" title="These claims have changed since the export and are not touched" rows={report.movedOn} />
      {!applied && <Rows color="yellow" title="Check these rows before you apply the file" rows={report.warnings} />}
      {!applied && report.retried > 0 && report.invalid.length === 0 && (
        <Alert color="yellow">A retried event runs again. If it already took effect, it will take effect twice.</Alert>
      )}
    </Stack>
  );
}

interface RowsProps {
  readonly color: string;
  readonly title: string;
  readonly rows: readonly NamedRow[];
}

function Rows({ color, title, rows }: RowsProps): ReactNode {
  if (rows.length === 0) return null;
  return (
    <Alert color={color} title={title}>
      <ScrollArea.Autosize mah={200} viewportProps={{ tabIndex: 0 }}>
        <List size="sm" listStyleType="none">
          {rows.slice(0, namedRowsMax).map((row) => (
            <List.Item key={row.line}>
              Line {row.line}
              <EscapedText text={row.eventId === "" ? `: ${row.detail}` : ` (${row.eventId}): ${row.detail}`} />
            </List.Item>
          ))}
          {rows.length > namedRowsMax && <List.Item>and {formatCount(rows.length - namedRowsMax)} more</List.Item>}
        </List>
      </ScrollArea.Autosize>
    </Alert>
  );
}
