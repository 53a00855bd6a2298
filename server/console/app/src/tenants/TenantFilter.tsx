import { Button, Group, Select, TextInput } from "@mantine/core";
import { ListFilter } from "lucide-react";
import { useRef, type ReactNode, type SubmitEvent } from "react";
import { useFocusOnSlash } from "../app/shortcuts";
import { useDraft } from "../app/useDraft";
import { type Tenant, TenantState } from "../gen/warifu/v1/platform_pb";

const statuses = [
  { value: "active", label: "Active", state: TenantState.ACTIVE },
  { value: "suspended", label: "Suspended", state: TenantState.SUSPENDED },
  { value: "deleting", label: "Deleting", state: TenantState.DELETING },
  { value: "deleted", label: "Deleted", state: TenantState.DELETED },
];
const options = [{ value: "any", label: "Any status" }, ...statuses.map(({ value, label }) => ({ value, label }))];

/** The filter as URL parameters. */
export interface Filter {
  /** A part of the name or note, in any case. */
  readonly match?: string | undefined;
  readonly status?: string | undefined;
}

const statusOf = (filter: Filter) => statuses.find((status) => status.value === filter.status);

export function isFiltered(filter: Filter): boolean {
  return filter.match !== undefined || statusOf(filter) !== undefined;
}

export function filterTenants(tenants: readonly Tenant[], filter: Filter): Tenant[] {
  const part = (filter.match ?? "").toLowerCase();
  const state = statusOf(filter)?.state;
  const hasPart = (t: Tenant): boolean => [t.name, t.note].some((text) => text.toLowerCase().includes(part));
  return tenants.filter((t) => (state === undefined || t.state === state) && hasPart(t));
}

interface TenantFilterProps {
  readonly filter: Filter;
  readonly onFilter: (filter: Filter) => void;
}

export function TenantFilter({ filter, onFilter }: TenantFilterProps): ReactNode {
  const [typed, setTyped] = useDraft(filter.match ?? "");
  const field = useRef<HTMLInputElement>(null);
  useFocusOnSlash(field);
  const apply = (status: string | null | undefined): void =>
    onFilter({ match: typed.trim() || undefined, status: statusOf({ status: status ?? undefined })?.value });
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    apply(filter.status);
  };
  return (
    <form role="search" aria-label="Tenants" onSubmit={submit}>
      <Group gap="xs">
        <TextInput
          ref={field}
          flex={1}
          miw={200}
          aria-label="Search tenants"
          placeholder="Part of a name or note"
          leftSection={<ListFilter size={16} />}
          value={typed}
          onChange={(event) => setTyped(event.currentTarget.value)}
        />
        <Select aria-label="Status" w={140} data={options} value={statusOf(filter)?.value ?? "any"} allowDeselect={false} onChange={apply} />
        <Button type="submit" variant="default">
          Filter
        </Button>
        {isFiltered(filter) && (
          <Button variant="default" onClick={() => onFilter({ match: undefined, status: undefined })}>
            Clear
          </Button>
        )}
      </Group>
    </form>
  );
}
