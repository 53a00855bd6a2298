function swallowRepeat(event: MouseEvent): void {
  if (event.detail <= 1) {
    window.removeEventListener("click", swallowRepeat, true);
    return;
  }
  event.preventDefault();
  event.stopPropagation();
}

/**
 * The click handler for a dialog's submit button. The first click changes the dialog, so the second click of a
 * double-click would hit whatever is there by then, such as Stop, Save, Done or the backdrop.
 */
export function ignoreDoubleClick(): void {
  window.addEventListener("click", swallowRepeat, true);
}
