import { Autocomplete, Button, Group, type OptionsFilter, Text, TextInput } from "@mantine/core";
import { type ReactNode, type SubmitEvent } from "react";
import { useDraft } from "../app/useDraft";
import { KeyName } from "../components/formatted-text";
import { keyNameOf, type KeyNames } from "./key-names";

/** Each field is a part of the entry's text, in any case. */
export interface Filter {
  readonly action: string;
  readonly actor: string;
}

interface AuditFilterProps {
  readonly filter: Filter;
  readonly names: KeyNames;
  readonly onFilter: (filter: Filter) => void;
  /** Controls to show before the fields. */
  readonly children: ReactNode;
}

const suggestionsMax = 10;

export function AuditFilter({ filter, names, onFilter, children }: AuditFilterProps): ReactNode {
  const [action, setAction] = useDraft(filter.action);
  const [actor, setActor] = useDraft(filter.actor);
  const submit = (event: SubmitEvent): void => {
    event.preventDefault();
    onFilter({ action: action.trim(), actor: actor.trim() });
  };
  // The list shows a key by its name, but the log holds only its ID.
  const keysByName: OptionsFilter = ({ options, search }) => {
    const part = search.trim().toLowerCase();
    const named = options.filter((option) => "value" in option && keyNameOf(names, option.value).toLowerCase().includes(part));
    return part === "" ? [] : named.slice(0, suggestionsMax);
  };
  const isKeyName = filter.actor !== "" && [...names.values()].some((name) => name.toLowerCase().includes(filter.actor.toLowerCase()));
  return (
    <form role="search" aria-label="Audit log" onSubmit={submit}>
      <Group gap="xs" align="flex-end">
        {children}
        <TextInput
          label="Action"
          placeholder="key. or delete"
          flex={1}
          miw={150}
          maxLength={200}
          value={action}
          onChange={(event) => setAction(event.currentTarget.value)}
        />
        <Autocomplete
          label="Actor"
          placeholder="Part of a key ID, or of a person’s name or address"
          flex={2}
          miw={200}
          maxLength={200}
          data={[...names.keys()]}
          filter={keysByName}
          renderOption={({ option }) => <KeyName name={keyNameOf(names, option.value)} id={option.value} />}
          value={actor}
          onChange={setActor}
        />
        <Button type="submit">Filter</Button>
        {(filter.action !== "" || filter.actor !== "") && (
          <Button variant="default" onClick={() => onFilter({ action: "", actor: "" })}>
            Clear
          </Button>
        )}
      </Group>
      {isKeyName && (
        <Text size="xs" mt={4} role="note">
          The filter does not match the names of API keys. To see a key’s changes, pick it from the actor’s suggestions.
        </Text>
      )}
    </form>
  );
}
