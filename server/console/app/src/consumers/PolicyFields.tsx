import { Button, Select, SimpleGrid, Stack, Switch, TextInput } from "@mantine/core";
import { ChevronDown, ChevronRight } from "lucide-react";
import { useId, useState, type ReactNode } from "react";
import { OnLeaseLoss, OnTooOld, OnUnavailable } from "../gen/warifu/v1/claim_pb";
import { type Draft, durationFields, fields, flagFields, invalidFields, isDefault, type numberFields } from "./policy-draft";
import { help } from "./policy-help";

const rareTextFields = ["leaseMax", "holdMax", "resultBytesMax"] as const;
const rareFields = ["onTooOld", ...rareTextFields, ...flagFields] as const;

interface FieldsProps {
  readonly draft: Draft;
  readonly onChange: (draft: Draft) => void;
}

/** The settings of a policy. `rejected` is true if the server has refused them, which can be for any of them. */
export function PolicyFields({ rejected, ...form }: FieldsProps & { readonly rejected: boolean }): ReactNode {
  const { draft } = form;
  const invalid = invalidFields(draft);
  const conflict =
    draft.onLeaseLoss === OnLeaseLoss.HOLD && draft.onUnavailable === OnUnavailable.FAIL_OPEN && !draft.acceptHoldFailOpen;
  const changed = rareFields.filter((name) => !isDefault(draft, name)).length;
  return (
    <>
      <SimpleGrid cols={{ base: 1, sm: 2 }}>
        <EnumField {...form} name="onLeaseLoss" enumObject={OnLeaseLoss} options={["REGRANT", "HOLD"]} />
        <EnumField {...form} name="onUnavailable" enumObject={OnUnavailable} options={["FAIL_CLOSED", "FAIL_OPEN"]} />
        {(["redeliveryWindow", "retention", "leaseDefault", "attemptsMax"] as const).map((name) => (
          <TextField key={name} {...form} name={name} />
        ))}
      </SimpleGrid>
      <Fold
        title={changed === 0 ? "Advanced settings" : `Advanced settings (${changed} not at the default)`}
        reasonsToOpen={[changed > 0, rejected]}
        locked={conflict || rareFields.some((name) => invalid.has(name))}
      >
        <SimpleGrid cols={{ base: 1, sm: 2 }}>
          <EnumField {...form} name="onTooOld" enumObject={OnTooOld} options={["REFUSE", "GRANT"]} />
          {rareTextFields.map((name) => (
            <TextField key={name} {...form} name={name} />
          ))}
        </SimpleGrid>
        {flagFields.map((name) => (
          <FlagField
            key={name}
            {...form}
            name={name}
            error={name === "acceptHoldFailOpen" && conflict ? "Turn this on, or choose REGRANT or FAIL_CLOSED" : undefined}
          />
        ))}
      </Fold>
    </>
  );
}

interface FoldProps {
  readonly title: string;
  /** The fold opens when one of these becomes true. Only the user closes it, so that a field never vanishes mid-edit. */
  readonly reasonsToOpen: readonly boolean[];
  /** Opens the fold and keeps it open. */
  readonly locked: boolean;
  readonly children: ReactNode;
}

function Fold({ title, reasonsToOpen, locked, children }: FoldProps): ReactNode {
  const reasons = [...reasonsToOpen, locked];
  const [{ open, seen }, setState] = useState({ open: reasons.includes(true), seen: reasons });
  if (reasons.some((reason, i) => reason !== seen[i])) {
    setState({ open: open || reasons.some((reason, i) => reason && seen[i] !== true), seen: reasons });
  }
  const Icon = open ? ChevronDown : ChevronRight;
  return (
    <>
      <Button
        variant="subtle"
        size="compact-sm"
        style={{ alignSelf: "flex-start" }}
        leftSection={<Icon size={16} aria-hidden />}
        aria-expanded={open}
        aria-disabled={locked}
        onClick={() => setState({ open: locked || !open, seen })}
      >
        {title}
      </Button>
      {open && <Stack>{children}</Stack>}
    </>
  );
}

/** Puts the help below the input, so that inputs in a row stay aligned. */
const helpBelow: ["label", "input", "description", "error"] = ["label", "input", "description", "error"];

type TextName = (typeof durationFields)[number] | (typeof numberFields)[number];

function TextField({ name, draft, onChange }: FieldsProps & { readonly name: TextName }): ReactNode {
  const advice = durationFields.some((other) => other === name) ? "Enter a duration, such as 36h" : "Enter a whole number";
  return (
    <TextInput
      label={fields[name][0]}
      description={help[name]}
      inputWrapperOrder={helpBelow}
      placeholder={fields[name][1]}
      error={invalidFields(draft).has(name) && advice}
      value={draft[name]}
      onChange={(event) => onChange({ ...draft, [name]: event.currentTarget.value })}
    />
  );
}

interface EnumFieldProps extends FieldsProps {
  readonly name: "onLeaseLoss" | "onUnavailable" | "onTooOld";
  /** A generated policy enum, such as OnLeaseLoss. Its zero value selects the default. */
  readonly enumObject: Readonly<Record<string, string | number>>;
  readonly options: readonly string[];
}

function EnumField({ name, draft, onChange, enumObject, options }: EnumFieldProps): ReactNode {
  return (
    <Select
      label={fields[name][0]}
      description={help[name]}
      inputWrapperOrder={helpBelow}
      allowDeselect={false}
      data={[
        { value: "0", label: `${fields[name][1]} (default)` },
        ...options.map((option) => ({ value: String(enumObject[option]), label: option })),
      ]}
      value={String(draft[name])}
      onChange={(selected) => onChange({ ...draft, [name]: Number(selected ?? 0) })}
    />
  );
}

interface FlagFieldProps extends FieldsProps {
  readonly name: (typeof flagFields)[number];
  readonly error: string | undefined;
}

function FlagField({ name, draft, onChange, error }: FlagFieldProps): ReactNode {
  const id = useId();
  // Switch puts its help inside the label, where a screen reader would take it for the name.
  return (
    <Switch
      label={<span id={`${id}-label`}>{fields[name][0]}</span>}
      description={<span id={`${id}-help`}>{help[name]}</span>}
      error={error !== undefined && <span id={`${id}-error`}>{error}</span>}
      aria-labelledby={`${id}-label`}
      aria-describedby={error === undefined ? `${id}-help` : `${id}-help ${id}-error`}
      checked={draft[name]}
      onChange={(event) => onChange({ ...draft, [name]: event.currentTarget.checked })}
    />
  );
}
