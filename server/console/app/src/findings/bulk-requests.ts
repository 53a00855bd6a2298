import { type Client, Code, ConnectError } from "@connectrpc/connect";
import { changeMetadata } from "../api/change-metadata";
import { FindingState, type TenantAdminService, type Finding } from "../gen/warifu/v1/admin_pb";
import { followsClaims } from "./in-doubt";

export interface FindingsFilter {
  readonly tenant: string;
  readonly kind: string;
  readonly consumer: string;
}

/** The maximum number of findings in one bulk action. */
export const findingsMax = 2000;

type Admin = Client<typeof TenantAdminService>;

/** Fetches up to findingsMax findings that a person can resolve. `more` is true if the result was truncated. */
export async function fetchUnresolved(
  admin: Admin,
  filter: FindingsFilter,
  signal: AbortSignal,
  progress: (found: number) => void,
): Promise<{ readonly findings: readonly Finding[]; readonly more: boolean }> {
  const findings: Finding[] = [];
  let pageToken = "";
  do {
    const page = await admin.listFindings(
      { ...filter, states: [FindingState.OPEN, FindingState.ASSIGNED], pageSize: 200, pageToken },
      { signal },
    );
    findings.push(...page.findings.filter((f) => !followsClaims(f)));
    progress(findings.length);
    pageToken = page.nextPageToken;
  } while (pageToken !== "" && findings.length < findingsMax);
  return { findings: findings.slice(0, findingsMax), more: pageToken !== "" || findings.length > findingsMax };
}

export interface BulkResult {
  readonly done: number;
  readonly skipped: readonly Finding[];
}

/**
 * Resolves the findings, skipping any that changed after they were loaded. `changeIds` maps each finding ID to an
 * idempotency key, so that a retry is safe.
 */
export async function resolveAll(
  admin: Admin,
  tenant: string,
  findings: readonly Finding[],
  reason: string,
  changeIds: ReadonlyMap<string, string>,
  progress: (result: BulkResult) => void,
): Promise<BulkResult> {
  let result: BulkResult = { done: 0, skipped: [] };
  for (const f of findings) {
    const { id, assignee, version } = f;
    try {
      await admin.updateFinding({
        tenant,
        id,
        state: FindingState.RESOLVED,
        assignee,
        change: changeMetadata(reason, version, changeIds.get(id) ?? ""),
      });
      result = { ...result, done: result.done + 1 };
    } catch (err) {
      const { code } = ConnectError.from(err);
      if (code !== Code.FailedPrecondition && code !== Code.Aborted && code !== Code.NotFound) throw err;
      result = { ...result, skipped: [...result.skipped, f] };
    }
    progress(result);
  }
  return result;
}

/**
 * Returns the version at which to update a finding. The count of an in-doubt finding raises its version while a
 * dialog is open. That is no conflict, unless the state or the assignee has changed too.
 */
export async function versionToUpdate(admin: Admin, tenant: string, seen: Finding): Promise<bigint> {
  if (!followsClaims(seen)) return seen.version;
  const { kind, consumer, state } = seen;
  const request = { tenant: tenant || seen.tenant, kind, consumer, states: [state], pageSize: 200 };
  const { findings } = await admin.listFindings(request);
  const current = findings.find((f) => f.id === seen.id);
  return current?.assignee === seen.assignee ? current.version : seen.version;
}
