import { Kbd, Modal, Table } from "@mantine/core";
import { useEffect, type ReactNode, type RefObject } from "react";

function isEditable(target: EventTarget | null): boolean {
  return target instanceof HTMLElement && (target.isContentEditable || /^(INPUT|TEXTAREA|SELECT)$/.test(target.tagName));
}

function isShortcut(event: KeyboardEvent): boolean {
  return !event.ctrlKey && !event.metaKey && !event.altKey && !event.defaultPrevented && !isEditable(event.target);
}

/** Registers a page-wide single-key shortcut. It is ignored while the user types in a field. */
export function useShortcut(key: string, handler: () => void): void {
  useEffect(() => {
    const onKeyDown = (event: KeyboardEvent): void => {
      if (event.key !== key || !isShortcut(event)) return;
      event.preventDefault();
      handler();
    };
    document.addEventListener("keydown", onKeyDown);
    return () => document.removeEventListener("keydown", onKeyDown);
  }, [key, handler]);
}

/** "/" focuses the field and Esc blurs it. With `fallback`, any other field that uses this hook takes priority. */
export function useFocusOnSlash(field: RefObject<HTMLInputElement | null>, fallback = false): void {
  useEffect(() => {
    const onKeyDown = (event: KeyboardEvent): void => {
      if (event.key === "/" && isShortcut(event)) {
        event.preventDefault();
        field.current?.select();
        field.current?.focus();
      }
      if (event.key === "Escape" && event.target === field.current) field.current?.blur();
    };
    // Events bubble to the window after the document, so a fallback field's listener runs last.
    const target: GlobalEventHandlers = fallback ? window : document;
    target.addEventListener("keydown", onKeyDown);
    return () => target.removeEventListener("keydown", onKeyDown);
  }, [field, fallback]);
}

/** Spread these props on a table row to enable the j, k, Enter and x shortcuts for it. */
export const listRow = { "data-row": "", tabIndex: -1 } as const;

/** Focuses the next or previous row, or the first or last if no row has focus. Returns false if there are no rows. */
function moveFocus(delta: 1 | -1): boolean {
  const rows = [...document.querySelectorAll<HTMLElement>("#content [data-row]")];
  const index = rows.findIndex((row) => row.contains(document.activeElement));
  const next = rows[index < 0 ? (delta > 0 ? 0 : rows.length - 1) : index + delta];
  next?.focus();
  next?.scrollIntoView({ block: "nearest" });
  return rows.length > 0;
}

/** Handles Enter, x and Esc on the focused row. Returns true if it clicked a control. */
function handleRowKey(key: string): boolean {
  const row = document.activeElement;
  if (!(row instanceof HTMLElement) || row.dataset["row"] === undefined) return false;
  if (key === "Escape") row.blur();
  const target =
    key === "Enter"
      ? (row.querySelector<HTMLElement>("[data-first]") ?? row.querySelector<HTMLElement>("a, button"))
      : key === "x"
        ? row.querySelector<HTMLElement>("input[type=checkbox]")
        : null;
  target?.click();
  return target !== null;
}

/** Registers the row shortcuts. The claims table handles keys itself, so j and k are forwarded to it if it is present. */
export function useListShortcuts(): void {
  useEffect(() => {
    const onKeyDown = (event: KeyboardEvent): void => {
      if (!isShortcut(event)) return;
      const isMove = event.key === "j" || event.key === "k";
      const list = document.querySelector<HTMLElement>("[data-claims]");
      if (list === null) {
        if (document.querySelector("[role=dialog]") !== null) return; // A dialog covers the rows.
        if (isMove ? moveFocus(event.key === "j" ? 1 : -1) : handleRowKey(event.key)) event.preventDefault();
        return;
      }
      if (!isMove || list.contains(document.activeElement)) return;
      list.focus();
      list.dispatchEvent(new KeyboardEvent("keydown", { key: event.key, bubbles: true }));
    };
    document.addEventListener("keydown", onKeyDown);
    return () => document.removeEventListener("keydown", onKeyDown);
  }, []);
}

const shortcuts: readonly (readonly [readonly string[], string])[] = [
  [["Ctrl", "K"], "Open the command palette (⌘K on a Mac)"],
  [["/"], "Search"],
  [["j"], "Next row"],
  [["k"], "Previous row"],
  [["Enter"], "Open the row"],
  [["x"], "Select the row"],
  [["Esc"], "Close the dialog"],
  [["p"], "Pause or resume auto-refresh"],
  [["?"], "Show this list"],
];

export function ShortcutsDialog({ opened, close }: { readonly opened: boolean; readonly close: () => void }): ReactNode {
  return (
    <Modal opened={opened} onClose={close} title="Keyboard shortcuts">
      <Table>
        <Table.Tbody>
          {shortcuts.map(([keys, description]) => (
            <Table.Tr key={description}>
              <Table.Td w={120}>
                {keys.map((key) => (
                  <Kbd key={key} mr={4}>
                    {key}
                  </Kbd>
                ))}
              </Table.Td>
              <Table.Td>{description}</Table.Td>
            </Table.Tr>
          ))}
        </Table.Tbody>
      </Table>
    </Modal>
  );
}
