import { useState } from "react";

/** Holds what the user types into a filter field. It restarts from `applied` when that changes, as after Back. */
export function useDraft(applied: string): [typed: string, setTyped: (text: string) => void] {
  const [draft, setDraft] = useState({ applied, typed: applied });
  if (draft.applied !== applied) setDraft({ applied, typed: applied });
  return [draft.typed, (typed) => setDraft({ applied, typed })];
}
