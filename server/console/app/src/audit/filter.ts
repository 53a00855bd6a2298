import { type AuditEntry, type ListAuditResponse } from "../gen/warifu/v1/admin_pb";

/** Each field is a part of the entry's text, in any case. */
export interface Filter {
  readonly action: string;
  readonly actor: string;
}

const contains = (text: string, part = ""): boolean => text.toLowerCase().includes(part.toLowerCase());

/** Returns a page's matching entries. An older server ignores the filter, and does not report what it scanned. */
export function matchingEntries(page: ListAuditResponse, filter: Partial<Filter>): readonly AuditEntry[] {
  if (page.scanned > 0) return page.entries;
  return page.entries.filter((e) => contains(e.action, filter.action) && contains(e.actor, filter.actor));
}
