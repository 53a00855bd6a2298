import { Button, Group, TextInput } from "@mantine/core";
import { useNavigate } from "@tanstack/react-router";
import { ListFilter } from "lucide-react";
import { useRef, useState, type ReactNode, type SubmitEvent } from "react";
import { useFocusOnSlash } from "../app/shortcuts";
import { emptyFilter, type Filter, formatFilter, parseFilter } from "./filter";

interface ClaimsSearchProps {
  readonly filter: Filter;
  readonly onFilter: (filter: Filter) => void;
  readonly fixed: boolean;
}

export function ClaimsSearch({ filter, onFilter, fixed }: ClaimsSearchProps): ReactNode {
  const [typed, setTyped] = useState(() => formatFilter(filter));
  const [error, setError] = useState("");
  const field = useRef<HTMLInputElement>(null);
  const navigate = useNavigate();
  useFocusOnSlash(field);
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    const parsed = parseFilter(typed);
    setError(parsed.ok ? "" : parsed.error);
    if ("filter" in parsed) onFilter(parsed.filter);
    if ("eventId" in parsed) void navigate({ to: "/events", search: { id: parsed.eventId } });
  };
  return (
    <form onSubmit={submit} role="search" aria-label="Claims">
      <Group align="flex-start" gap="xs">
        <TextInput
          ref={field}
          flex={1}
          miw={220}
          aria-label="Search"
          leftSection={<ListFilter size={16} />}
          placeholder={
            fixed
              ? "consumer:orders attempts:2 age:2h id:order-17"
              : "consumer:orders state:COMPLETED outcome:REJECTED age:2h id:order-17"
          }
          description="Enter an event ID to open its history, or filter as in the example. Attempts and age are minimums; id is a prefix and comes last."
          inputWrapperOrder={["input", "description", "error"]}
          error={error === "" ? undefined : error}
          value={typed}
          onChange={(event) => setTyped(event.currentTarget.value)}
        />
        <Button type="submit">Search</Button>
        {formatFilter(filter) !== "" && (
          <Button variant="default" onClick={() => onFilter(emptyFilter)}>
            Clear
          </Button>
        )}
      </Group>
    </form>
  );
}
