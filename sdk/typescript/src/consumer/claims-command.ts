/** The command lines that the loop logs. */

import type { Settings } from "./options.js";

/** Returns the command that applies a verb to an event. */
export function claimsCommand({ name, hideEventIds }: Settings, verb: string, eventId: string): string {
  const id = hideEventIds ? "EVENT_ID" : shellQuote(eventId);
  // Only where needed, because it keeps the operator from adding a flag.
  const endOfFlags = /^'?-/.test(id) || name.startsWith("-") ? "-- " : "";
  return verb === "explain" ? `warifu claims explain --consumer=${name} ${endOfFlags}${id}` : `warifu claims ${verb} ${endOfFlags}${name} ${id}`;
}

function shellQuote(text: string): string {
  return /^[\w./:@=+-]+$/.test(text) ? text : `'${text.replaceAll("'", String.raw`'\''`)}'`;
}
