import { useInfiniteQuery } from "@connectrpc/connect-query";
import { Alert, Button, Group, Loader, Text } from "@mantine/core";
import { Link } from "@tanstack/react-router";
import { CircleCheck, SearchX } from "lucide-react";
import { lazy, Suspense, useCallback, useEffect, useMemo, useState, type ReactNode } from "react";
import { hasScope } from "../api/session";
import { ExampleClaim } from "../components/ExampleClaim";
import { Empty, Page } from "../components/Page";
import { ErrorAlert } from "../components/ErrorAlert";
import { autoRefreshes, longSearchRecords, scannedIn, useListAutoRefresh } from "../app/settings";
import { EscapedCode } from "../components/formatted-text";
import { useAuth } from "../app/auth-context";
import { ClaimAdminService } from "../gen/warifu/v1/admin_pb";
import { type ClaimRecord, State } from "../gen/warifu/v1/claim_pb";
import { formatCount, plural } from "../format/numbers-and-bytes";
import { AgeOrderControl, type AgeOrderProps, sortByAge } from "./age-order";
import {
  assignmentOf,
  filterByAssignment,
  useAssignments,
  type AssignmentFilter,
  type AssignmentFilterProps,
  AssignmentFilterControl,
} from "./assignments";
import { BulkActions } from "./BulkActions";
import { ClaimDrawer, type ClaimId } from "./ClaimDrawer";
import { toRequest, type Filter, formatFilter } from "./filter";
import { SavedViews } from "./SavedViews";
import { ClaimsSearch } from "./ClaimsSearch";
import { ClaimsTable, claimKey } from "./ClaimsTable";

const FileActions = lazy(async () => ({ default: (await import("./FileActions")).FileActions }));

const browsingPageSize = 200;
const sortingPageSize = 500;

function useClaims(
  filter: Filter,
  pageSize: number,
): ReturnType<
  typeof useInfiniteQuery<
    typeof ClaimAdminService.method.listClaims.input,
    typeof ClaimAdminService.method.listClaims.output,
    "pageToken"
  >
> {
  const { tenant } = useAuth();
  return useInfiniteQuery(
    ClaimAdminService.method.listClaims,
    {
      tenant,
      ...toRequest(filter),
      states: [...filter.states],
      pageSize,
      pageToken: "",
    },
    { pageParamKey: "pageToken", getNextPageParam: (page) => page.nextPageToken || undefined, ...useListAutoRefresh() },
  );
}

/** An attempt that was resolved is never in doubt again, because the next one has a higher fencing token. */
function attemptKey(claim: ClaimRecord): string {
  return `${claimKey(claim)}\n${claim.fence}`;
}

/** Pages load automatically until the list has this many rows, which is enough to fill the window. */
const minRows = 50;
/** Finds the claim under the keyboard cursor after the list changed. If it is gone, returns the row nearest its old one. */
export function rowOf(claims: readonly ClaimRecord[], current: { readonly key: string; readonly row: number }): number {
  const atRow = claims[current.row];
  if (current.row < 0 || (atRow !== undefined && claimKey(atRow) === current.key)) return current.row;
  const found = claims.findIndex((claim) => claimKey(claim) === current.key);
  return found >= 0 ? found : Math.min(current.row, claims.length - 1);
}

export interface ClaimsViewProps {
  readonly title: string;
  readonly intro: string;
  readonly filter: Filter;
  readonly onFilter: (filter: Filter) => void;
  readonly open: ClaimId | null;
  readonly onOpen: (claimId: ClaimId | null) => void;
  /** Overrides the filter's states. The in-doubt queue uses this. */
  readonly fixed?: readonly State[];
  /** If set, the view shows assignees, and controls to filter by assignment and to sort by age. */
  readonly queue?: AssignmentFilterProps & AgeOrderProps;
  /** Invalid URL parameters. If not empty, the view shows a warning and hides the bulk actions. */
  readonly ignoredParams?: string;
}

export function ClaimsView({
  title,
  intro,
  filter,
  onFilter,
  open,
  onOpen,
  fixed,
  queue,
  ignoredParams = "",
}: ClaimsViewProps): ReactNode {
  const { session } = useAuth();
  const effective = useMemo(() => (fixed === undefined ? filter : { ...filter, states: fixed }), [filter, fixed]);
  const order = queue?.order;
  const query = useClaims(effective, order === undefined ? browsingPageSize : sortingPageSize);
  const { fetchNextPage, hasNextPage, isFetchingNextPage } = query;
  const [stopped, setStopped] = useState(false);
  // The store has no index by age, so sorting needs every page. Until then, the first row could be the wrong one.
  const sorting = order !== undefined && hasNextPage && !stopped;
  // Reloading a long queue takes many calls, so the attempts that were resolved here are left out meanwhile.
  const [resolved, setResolved] = useState<ReadonlySet<string>>(new Set());
  const assignments = useAssignments(queue !== undefined);
  const assignment = queue?.assignment ?? "all";
  // Wait for the assignments before filtering by them. Otherwise every claim would appear unassigned.
  const listed = assignment === "all" || assignments.loaded ? query.data : undefined;
  const loaded = useMemo(() => {
    const all = listed?.pages.flatMap((page) => page.claims) ?? [];
    const waiting = resolved.size === 0 ? all : all.filter((claim) => !resolved.has(attemptKey(claim)));
    return filterByAssignment(waiting, assignments.byClaim, assignment);
  }, [listed, resolved, assignments.byClaim, assignment]);
  const claims = useMemo(() => {
    if (order === undefined) return loaded;
    return sorting ? [] : sortByAge(loaded, order);
  }, [loaded, order, sorting]);
  // Track the keyboard cursor by claim key, so that it stays on the same claim when rows are inserted above it.
  const [current, setCurrent] = useState<{ readonly key: string; readonly row: number }>({ key: "", row: -1 });
  const activeRow = rowOf(claims, current);
  const setActiveRow = (row: number): void => {
    const claim = claims[row];
    setCurrent({ key: claim === undefined ? "" : claimKey(claim), row });
  };
  const [selected, setSelected] = useState<ReadonlyMap<string, ClaimRecord>>(new Map());
  // Clear the selection when the filter changes, so that bulk actions do not affect hidden claims.
  const listKey = `${formatFilter(effective)} ${assignment} ${order ?? ""}`;
  const [selectionKey, setSelectionKey] = useState(listKey);
  if (selectionKey !== listKey) {
    setSelectionKey(listKey);
    setSelected(new Map());
    setCurrent({ key: "", row: -1 });
    setStopped(false);
  }
  // After an error, stop paging until the next refresh. Otherwise the table would request the failed page in a loop.
  const failed = query.error !== null;
  const loadMore = useCallback(() => {
    if (hasNextPage && !isFetchingNextPage && !failed && !stopped) void fetchNextPage({ cancelRefetch: false });
  }, [fetchNextPage, hasNextPage, isFetchingNextPage, failed, stopped]);
  // With a selective filter, a page can be short or empty although later pages have matches.
  const needsMoreRows = claims.length < minRows && !failed;
  const pages = listed?.pages.length ?? 0;
  useEffect(() => {
    if (needsMoreRows && pages > 0) loadMore();
  }, [needsMoreRows, loadMore, pages]);
  const scanned = scannedIn(listed?.pages ?? []);
  const select = (claim: ClaimRecord, on: boolean): void => {
    const next = new Map(selected);
    if (on) next.set(claimKey(claim), claim);
    else next.delete(claimKey(claim));
    setSelected(next);
  };
  const onChanged = (claim: ClaimRecord): void => {
    select(claim, false);
    if (queue !== undefined && claim.state === State.IN_DOUBT) setResolved(new Set(resolved).add(attemptKey(claim)));
  };
  const canResolve = hasScope(session, "resolve");
  return (
    <Page title={title} intro={intro} actions={queue !== undefined && <QueueControls {...queue} />}>
      <ClaimsSearch key={formatFilter(filter)} filter={filter} onFilter={onFilter} fixed={fixed !== undefined} />
      {ignoredParams !== "" && (
        <Alert color="yellow" title="Unrecognized filter in the URL">
          <EscapedCode text={ignoredParams} /> was ignored, so the list may show more than you intended. Search again to continue.
        </Alert>
      )}
      {assignments.error !== null && <ErrorAlert error={assignments.error} onRetry={assignments.refetch} />}
      {fixed === undefined && <SavedViews filter={filter} onFilter={onFilter} />}
      {queue !== undefined && (
        <Suspense fallback={<Group h={30} />}>
          <FileActions
            filter={ignoredParams === "" && assignment === "all" && filter.outcomes.length === 0 ? effective : undefined}
            done={() => setSelected(new Map())}
          />
        </Suspense>
      )}
      <Group justify="space-between" gap="xs" mih={30} my={-6}>
        <Text size="sm" fw={500} aria-live="polite">
          {query.isPending && "Loading…"}
          {listed !== undefined && (hasNextPage ? `${formatCount(loaded.length)}+ claims` : plural(loaded.length, "claim"))}
          {hasNextPage && needsMoreRows && !stopped && (sorting ? ", loading the rest to sort them…" : ", still searching…")}
          {selected.size > 0 && `, ${formatCount(selected.size)} selected`}
          {!autoRefreshes(listed?.pages ?? []) && ". Auto-refresh is off for long lists."}
        </Text>
        {canResolve && ignoredParams === "" && (assignment === "all" || selected.size > 0) && (
          <BulkActions
            key={listKey} // Closes an open confirmation dialog when the filter changes.
            filter={effective}
            selected={selected}
            done={() => setSelected(new Map())}
          />
        )}
      </Group>
      {hasNextPage && scanned > longSearchRecords && <SearchProgress scanned={scanned} stopped={stopped} onStop={setStopped} />}
      {order !== undefined && hasNextPage && stopped && (
        <Alert color="yellow" title="Only the loaded claims are sorted">
          The {order} claim may be missing. Continue, or narrow the filter.
        </Alert>
      )}
      {query.error !== null && <ErrorAlert error={query.error} onRetry={() => void query.refetch()} />}
      {query.isPending && <Loader aria-label="Loading" />}
      {listed !== undefined && claims.length === 0 && !hasNextPage && (
        <NoClaims filter={filter} fixed={fixed !== undefined} assignment={assignment} />
      )}
      {claims.length > 0 && (
        <ClaimsTable
          claims={claims}
          order={order}
          activeRow={activeRow}
          onActiveRowChange={setActiveRow}
          onOpen={({ consumer, eventId }) => onOpen({ consumer, eventId })}
          onLoadMore={hasNextPage ? loadMore : undefined}
          selected={new Set(selected.keys())}
          onSelect={canResolve ? select : undefined}
          assigneeOf={assignments.loaded ? (claim) => assignmentOf(assignments.byClaim, claim)?.assignee ?? "" : undefined}
        />
      )}
      <ClaimDrawer claimId={open} onClose={() => onOpen(null)} onChanged={onChanged}>
        <Link to="/events" search={{ id: open?.eventId }}>
          Show all consumers
        </Link>
      </ClaimDrawer>
    </Page>
  );
}

function QueueControls(props: AssignmentFilterProps & AgeOrderProps): ReactNode {
  return (
    <Group gap="xs">
      <AgeOrderControl {...props} />
      <AssignmentFilterControl {...props} />
    </Group>
  );
}

interface SearchProgressProps {
  readonly scanned: number;
  readonly stopped: boolean;
  readonly onStop: (stopped: boolean) => void;
}

function SearchProgress({ scanned, stopped, onStop }: SearchProgressProps): ReactNode {
  return (
    <Group gap="xs">
      <Text size="sm">
        Searched about {formatCount(scanned)} records so far. A consumer, an ID prefix or a state other than COMPLETED narrows the
        search.
      </Text>
      <Button size="xs" variant="default" onClick={() => onStop(!stopped)}>
        {stopped ? "Continue" : "Stop"}
      </Button>
    </Group>
  );
}

interface NoClaimsProps {
  readonly filter: Filter;
  readonly fixed: boolean;
  readonly assignment: AssignmentFilter;
}

function NoClaims({ filter, fixed, assignment }: NoClaimsProps): ReactNode {
  if (assignment !== "all") return <Empty title={assignment === "nobody" ? "No unassigned claims" : "No assigned claims"} />;
  if (formatFilter(filter) !== "") {
    return (
      <Empty title="No matching claims" icon={SearchX}>
        IDs are case-sensitive, and expired claims are deleted.
      </Empty>
    );
  }
  if (fixed) return <Empty title="No claims are in doubt" icon={CircleCheck} />;
  return (
    <Empty title="No claims yet">
      <Text size="sm" mb="xs" ta="center">
        Set WARIFU_API_KEY to your key and claim an event:
      </Text>
      <ExampleClaim />
    </Empty>
  );
}
