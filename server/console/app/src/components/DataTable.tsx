import { Table, VisuallyHidden } from "@mantine/core";
import { type ReactNode } from "react";

interface DataTableProps {
  readonly label: string;
  readonly columns: readonly string[];
  /** Adds a last column for the rows' buttons. */
  readonly actions?: boolean;
  readonly children: ReactNode;
}

/** A table whose rows stack on a narrow screen. There, a cell's `data-label` replaces its column header. */
export function DataTable({ label, columns, actions = false, children }: DataTableProps): ReactNode {
  return (
    <div className="surface stacked" style={{ overflowX: "auto", position: "relative" }}>
      <Table aria-label={label}>
        <Table.Thead>
          <Table.Tr>
            {columns.map((column) => (
              <Table.Th key={column}>{column}</Table.Th>
            ))}
            {actions && (
              <Table.Th>
                <VisuallyHidden>Actions</VisuallyHidden>
              </Table.Th>
            )}
          </Table.Tr>
        </Table.Thead>
        <Table.Tbody>{children}</Table.Tbody>
      </Table>
    </div>
  );
}
