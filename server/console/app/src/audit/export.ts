import { type MessageInitShape } from "@bufbuild/protobuf";
import { type Client } from "@connectrpc/connect";
import { type AuditEntry, type ListAuditRequestSchema, type TenantAdminService } from "../gen/warifu/v1/admin_pb";
import { toMillis } from "../format/time";

/** An export is limited to this many of the newest entries. */
export const exportMax = 20_000;
/** With a filter that few entries match, an export stops after this many calls. */
const pagesMax = 1000;

/** Fetches up to exportMax entries. `more` is true if the result was truncated. */
export async function fetchAllEntries(
  admin: Client<typeof TenantAdminService>,
  request: MessageInitShape<typeof ListAuditRequestSchema>,
): Promise<{ readonly entries: readonly AuditEntry[]; readonly more: boolean }> {
  const entries: AuditEntry[] = [];
  let pageToken = "";
  let pages = 0;
  do {
    pages++;
    const page = await admin.listAudit({ ...request, pageSize: 500, pageToken });
    entries.push(...page.entries);
    pageToken = page.nextPageToken;
  } while (pageToken !== "" && entries.length < exportMax && pages < pagesMax);
  return { entries: entries.slice(0, exportMax), more: pageToken !== "" || entries.length > exportMax };
}

/** An audit entry in an exported file. */
interface Row {
  readonly at: string;
  readonly actor: string;
  readonly action: string;
  readonly target: string;
  readonly reason: string;
  readonly requestId: string;
  readonly changeId: string;
  readonly before: string;
  readonly after: string;
}

const columns = [
  "at",
  "actor",
  "action",
  "target",
  "reason",
  "requestId",
  "changeId",
  "before",
  "after",
] as const satisfies readonly (keyof Row)[];

function toRow(e: AuditEntry): Row {
  return {
    at: e.at === undefined ? "" : new Date(toMillis(e.at)).toISOString(),
    actor: e.actor,
    action: e.action,
    target: e.target,
    reason: e.reason,
    requestId: e.requestId,
    changeId: e.changeId,
    before: e.before,
    after: e.after,
  };
}

/**
 * Escapes a CSV field. Text that a spreadsheet would run as a formula gets a leading apostrophe, because fields such as
 * event IDs are untrusted.
 */
export function csvField(text: string): string {
  const safe = /^[=+\-@\t\r\n]|^\uff1d|^\uff0b|^\uff0d|^\uff20/.test(text) ? `'${text}` : text;
  return /[",\r\n']/.test(safe) ? `"${safe.replaceAll('"', '""')}"` : safe;
}

export function toCsv(entries: readonly AuditEntry[]): string {
  const rows = entries.map(toRow).map((r) => columns.map((c) => csvField(r[c])).join(","));
  return [columns.join(","), ...rows].map((line) => `${line}\r\n`).join("");
}

export function toJson(entries: readonly AuditEntry[]): string {
  return `${JSON.stringify(entries.map(toRow), null, 2)}\n`;
}
