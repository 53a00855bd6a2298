import { ActionIcon, Button, Group, TextInput } from "@mantine/core";
import { useLocalStorage } from "@mantine/hooks";
import { useState, type ReactNode } from "react";
import { useAuth } from "../app/auth-context";
import { type Filter, parseFilter, formatFilter } from "./filter";

/**
 * A named filter in localStorage. `typed` is the text of the search field. Views are stored per tenant, because they
 * contain the tenant's consumer names and event IDs.
 */
interface View {
  readonly name: string;
  readonly typed: string;
}

const viewsMax = 20;

export function SavedViews({
  filter,
  onFilter,
}: {
  readonly filter: Filter;
  readonly onFilter: (filter: Filter) => void;
}): ReactNode {
  const { session, tenant } = useAuth();
  const [views, setViews] = useLocalStorage<readonly View[]>({
    key: `warifu-views/${session.platform ? tenant : session.tenant}`,
    defaultValue: [],
    getInitialValueInEffect: false,
  });
  const [name, setName] = useState<string | null>(null);
  const typed = formatFilter(filter);
  const open = (view: View): void => {
    const parsed = parseFilter(view.typed);
    if ("filter" in parsed) onFilter(parsed.filter);
  };
  if (views.length === 0 && typed === "") return null;
  return (
    <Group gap="xs">
      {views.map((view) => (
        <Button.Group key={view.name}>
          <Button size="compact-sm" variant={view.typed === typed ? "filled" : "default"} onClick={() => open(view)}>
            {view.name}
          </Button>
          <ActionIcon
            variant="default"
            size={26}
            aria-label={`Delete the view ${view.name}`}
            onClick={() => setViews(views.filter((v) => v.name !== view.name))}
          >
            ×
          </ActionIcon>
        </Button.Group>
      ))}
      {name === null ? (
        typed !== "" &&
        views.length < viewsMax && (
          <Button size="compact-sm" variant="subtle" onClick={() => setName("")}>
            Save view…
          </Button>
        )
      ) : (
        <form
          onSubmit={(event) => {
            event.preventDefault();
            setViews([...views.filter((v) => v.name !== name.trim()), { name: name.trim(), typed }]);
            setName(null);
          }}
        >
          <Group gap="xs">
            <TextInput
              size="xs"
              aria-label="View name"
              placeholder="Name"
              autoFocus
              required
              maxLength={40}
              value={name}
              onChange={(event) => setName(event.currentTarget.value)}
              onKeyDown={(event) => event.key === "Escape" && setName(null)}
            />
            <Button size="xs" type="submit" disabled={name.trim() === ""}>
              Save
            </Button>
          </Group>
        </form>
      )}
    </Group>
  );
}
