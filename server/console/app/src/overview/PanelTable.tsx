import { Button, Table } from "@mantine/core";
import { useState, type ReactNode } from "react";
import { listRow } from "../app/shortcuts";
import { formatCount } from "../format/numbers-and-bytes";
import classes from "./overview.module.css";
import { PanelNote } from "./Panel";

export interface Column<Row> {
  readonly label: string;
  readonly cell: (row: Row) => ReactNode;
  readonly numeric?: boolean;
  /** Hidden on phones, so that the other columns fit. */
  readonly secondary?: boolean;
}

interface PanelTableProps<Row> {
  readonly label: string;
  readonly columns: readonly Column<Row>[];
  /** Undefined if the rows are loading or failed to load. In that case the `empty` text is not shown. */
  readonly rows: readonly Row[] | undefined;
  readonly rowKey: (row: Row) => string;
  readonly empty: string;
  /** How many rows to show before the table is expanded. */
  readonly limit?: number;
  /** Selects the rows beyond the limit that are shown anyway. */
  readonly notable?: (row: Row) => boolean;
  /** Loads the next page, if there is one. */
  readonly onMore?: (() => void) | undefined;
}

export function PanelTable<Row>(props: PanelTableProps<Row>): ReactNode {
  const { label, columns, rows, rowKey, empty, limit = Infinity, notable = () => false, onMore } = props;
  const [expanded, setExpanded] = useState(false);
  if (rows === undefined) return null;
  if (rows.length === 0) return <PanelNote>{empty}</PanelNote>;
  const short = shortlist(rows, limit, notable);
  const style = (c: Column<Row>): object => ({
    className: c.numeric === true ? classes["numeric"] : undefined,
    visibleFrom: c.secondary === true ? "sm" : undefined,
  });
  return (
    <>
      <div role="region" aria-label={label} tabIndex={0} className={classes["scroll"]}>
        <Table aria-label={label} verticalSpacing={7} className={classes["table"]}>
          <Table.Thead>
            <Table.Tr>
              {columns.map((c) => (
                <Table.Th key={c.label} {...style(c)}>
                  {c.label}
                </Table.Th>
              ))}
            </Table.Tr>
          </Table.Thead>
          <Table.Tbody>
            {(expanded ? rows : short).map((row) => (
              <Table.Tr key={rowKey(row)} {...listRow}>
                {columns.map((c) => (
                  <Table.Td key={c.label} {...style(c)}>
                    {c.cell(row)}
                  </Table.Td>
                ))}
              </Table.Tr>
            ))}
          </Table.Tbody>
        </Table>
      </div>
      {onMore !== undefined && (expanded || short.length === rows.length) && (
        <Button variant="subtle" size="xs" radius={0} fullWidth onClick={onMore}>
          Load more
        </Button>
      )}
      {short.length < rows.length && (
        <Button variant="subtle" size="xs" radius={0} fullWidth onClick={() => setExpanded(!expanded)}>
          {expanded ? "Show fewer" : `Show ${formatCount(rows.length - short.length)} more`}
        </Button>
      )}
    </>
  );
}

/** Returns the first `limit` rows, plus up to `limit` later rows for which `notable` returns true. */
export function shortlist<Row>(rows: readonly Row[], limit: number, notable: (row: Row) => boolean): readonly Row[] {
  return [...rows.slice(0, limit), ...rows.slice(limit).filter(notable).slice(0, limit)];
}
