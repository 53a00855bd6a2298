import { createClient } from "@connectrpc/connect";
import { useTransport } from "@connectrpc/connect-query";
import { notifications } from "@mantine/notifications";
import { useEffect, useRef, useState } from "react";
import { useAuth } from "../app/auth-context";
import { formatCount } from "../format/numbers-and-bytes";
import { ClaimAdminService } from "../gen/warifu/v1/admin_pb";
import { type ClaimRecord, type State } from "../gen/warifu/v1/claim_pb";
import { applyToTarget, type BulkActionName, findMatching, selectionTarget, type Tally, type Target } from "./bulk-requests";
import { type Filter } from "./filter";
import { useClaimsChanged } from "./useClaimsChanged";

/** What a bulk dialog was opened for. Without selected claims, it acts on those that match. */
export interface BulkRequest {
  readonly action: BulkActionName;
  readonly filter: Filter;
  readonly states: readonly State[];
  readonly selected: readonly ClaimRecord[];
}

export type BulkState =
  | { readonly stage: "counting"; readonly matched: number; readonly scanned: number; readonly error: unknown }
  | { readonly stage: "confirming"; readonly target: Target }
  | Started;

interface Started {
  readonly stage: "running" | "ended";
  readonly target: Target;
  readonly tally: Tally;
  readonly error: unknown;
}

/** Says what an action has done so far. */
export function describeProgress({ stage, target, tally, error }: Started): string {
  const skipped = tally.skipped > 0 ? `, ${formatCount(tally.skipped)} skipped because they changed in the meantime` : "";
  const done = `${formatCount(tally.changed)} changed${skipped}.`;
  const left = target.count - tally.changed - tally.skipped;
  if (stage === "running" || left === 0) return done;
  if (error === null) return `${done} Stopped before the other ${formatCount(left)}.`;
  return `${done} Some of the other ${formatCount(left)} may have changed before the error.`;
}

interface BulkAction {
  readonly state: BulkState;
  readonly start: (target: Target, reason: string) => Promise<void>;
  readonly stop: () => void;
}

/** Counts the claims of a request once, and later changes exactly those. */
export function useBulkAction(request: BulkRequest): BulkAction {
  const { tenant } = useAuth();
  const admin = createClient(ClaimAdminService, useTransport());
  const claimsChanged = useClaimsChanged();
  const [state, setState] = useState<BulkState>(() =>
    request.selected.length > 0
      ? { stage: "confirming", target: selectionTarget(request.selected) }
      : { stage: "counting", matched: 0, scanned: 0, error: null },
  );
  const unmounted = useRef(new AbortController());
  const stopped = useRef(new AbortController());

  useEffect(() => {
    const controller = new AbortController();
    unmounted.current = controller;
    if (request.selected.length === 0) {
      const counted = (matched: number, scanned: number): void => setState({ stage: "counting", matched, scanned, error: null });
      findMatching(admin, { tenant, ...request }, controller.signal, counted).then(
        (target) => setState({ stage: "confirming", target }),
        (error: unknown) => !controller.signal.aborted && setState({ stage: "counting", matched: 0, scanned: 0, error }),
      );
    }
    return () => controller.abort();
    // Count once, on mount. A second count could add claims that the user has not seen.
    // eslint-disable-next-line react-hooks/exhaustive-deps
  }, []);

  const start = async (target: Target, reason: string): Promise<void> => {
    const signal = AbortSignal.any([unmounted.current.signal, stopped.current.signal]);
    const progress = (tally: Tally): void => setState({ stage: "running", target, tally, error: null });
    const result = await applyToTarget(admin, { tenant, action: request.action, target, reason }, signal, progress);
    const ended: Started = { stage: "ended", target, ...result };
    setState(ended);
    claimsChanged();
    // The dialog is gone if the user left the page, such as with the Back button.
    if (unmounted.current.signal.aborted)
      notifications.show({ title: "The bulk action has ended", message: describeProgress(ended), autoClose: false });
  };
  return { state, start, stop: () => stopped.current.abort() };
}
