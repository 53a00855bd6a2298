import { timestampNow } from "@bufbuild/protobuf/wkt";
import { useVirtualizer } from "@tanstack/react-virtual";
import { memo, useEffect, useRef, type KeyboardEvent, type ReactNode } from "react";
import { EscapedCode, EscapedText } from "../components/formatted-text";
import { type ClaimRecord } from "../gen/warifu/v1/claim_pb";
import { descriptionFields, stateBadge } from "../format/claim";
import { toMillis, formatRelative } from "../format/time";
import { escapeInvisible } from "../format/invisible-characters";
import { type AgeOrder } from "./age-order";
import classes from "./ClaimsTable.module.css";

interface TableProps {
  readonly claims: readonly ClaimRecord[];
  /** The order that the claims are already in. */
  readonly order?: AgeOrder | undefined;
  /** The index of the row that keyboard shortcuts act on, or -1. */
  readonly activeRow: number;
  readonly onActiveRowChange: (row: number) => void;
  readonly onOpen: (claim: ClaimRecord) => void;
  /** Loads the next page. Undefined on the last page. */
  readonly onLoadMore: (() => void) | undefined;
  readonly selected: ReadonlySet<string>;
  readonly onSelect: ((claim: ClaimRecord, on: boolean) => void) | undefined;
  /** If set, an Assignee column replaces the State column. Returns "" for an unassigned claim. */
  readonly assigneeOf?: ((claim: ClaimRecord) => string) | undefined;
}

/** A unique key for a claim. Consumer names cannot contain the newline separator. */
export function claimKey(claim: { readonly consumer: string; readonly eventId: string }): string {
  return `${claim.consumer}\n${claim.eventId}`;
}

const rowHeight = 40;
const directions = { oldest: "ascending", newest: "descending" } as const;

/** A virtualized table. It renders only the visible rows, so long lists scroll as fast as short ones. */
export function ClaimsTable({
  claims,
  order,
  activeRow,
  onActiveRowChange,
  onOpen,
  onLoadMore,
  selected,
  onSelect,
  assigneeOf,
}: TableProps): ReactNode {
  const frame = useRef<HTMLDivElement>(null);
  // eslint-disable-next-line react-hooks/incompatible-library -- the build does not use React Compiler
  const virtualizer = useVirtualizer({
    count: claims.length,
    getScrollElement: () => frame.current,
    estimateSize: () => rowHeight,
    overscan: 6,
  });
  const items = virtualizer.getVirtualItems();
  const last = items.at(-1)?.index ?? -1;
  useEffect(() => {
    if (last >= claims.length - 20 && claims.length > 0) onLoadMore?.();
  }, [last, claims.length, onLoadMore]);
  // This must not depend on `claims`, or each new page would scroll back to the active row.
  useEffect(() => {
    if (activeRow >= 0) virtualizer.scrollToIndex(activeRow);
  }, [activeRow, virtualizer]);

  const onKeyDown = (event: KeyboardEvent): void => {
    const step = event.key === "j" || event.key === "ArrowDown" ? 1 : event.key === "k" || event.key === "ArrowUp" ? -1 : 0;
    const activeClaim = claims[activeRow];
    if (step !== 0) onActiveRowChange(Math.max(0, Math.min(claims.length - 1, activeRow + step)));
    else if (event.key === "Enter" && activeClaim !== undefined) onOpen(activeClaim);
    else if (event.key === "x" && activeClaim !== undefined && onSelect !== undefined)
      onSelect(activeClaim, !selected.has(claimKey(activeClaim)));
    else return;
    event.preventDefault();
  };
  const now = Math.ceil(toMillis(timestampNow()) / 1000) * 1000; // Rounded, so that cells do not re-render on every scroll.
  return (
    <div
      ref={frame}
      className={classes["frame"] ?? ""}
      style={{ maxHeight: (claims.length + 1) * rowHeight }}
      role="grid"
      aria-label="Claims"
      aria-rowcount={claims.length + 1}
      aria-activedescendant={claims[activeRow] === undefined ? undefined : `claim-${activeRow}`}
      tabIndex={0}
      onKeyDown={onKeyDown}
      data-claims
    >
      <div role="row" aria-rowindex={1} className={`${classes["row"] ?? ""} ${classes["head"] ?? ""}`}>
        <span role="columnheader" aria-label="Selected" />
        <span role="columnheader">Event ID</span>
        <span role="columnheader">{assigneeOf === undefined ? "State" : "Assignee"}</span>
        <span role="columnheader">Consumer</span>
        <span role="columnheader">Attempts</span>
        <span role="columnheader" aria-sort={order && directions[order]}>
          Claimed
        </span>
      </div>
      <div role="rowgroup" style={{ height: virtualizer.getTotalSize(), position: "relative" }}>
        {items.map(({ index, start }) => {
          const claim = claims[index];
          if (claim === undefined) return null;
          return (
            <div
              key={claimKey(claim)}
              id={`claim-${index}`}
              role="row"
              aria-rowindex={index + 2}
              aria-selected={index === activeRow}
              className={classes["row"] ?? ""}
              style={{ position: "absolute", insetInline: 0, top: start, height: rowHeight }}
              onClick={() => {
                onActiveRowChange(index);
                onOpen(claim);
              }}
            >
              <span role="gridcell" onClick={(event) => event.stopPropagation()}>
                {onSelect !== undefined && (
                  <input
                    type="checkbox"
                    className={classes["checkbox"] ?? ""}
                    aria-label={`Select ${escapeInvisible(claim.eventId)}`}
                    checked={selected.has(claimKey(claim))}
                    onChange={(event) => onSelect(claim, event.currentTarget.checked)}
                    tabIndex={-1}
                  />
                )}
              </span>
              <Cells claim={claim} assignee={assigneeOf?.(claim)} now={now} />
            </div>
          );
        })}
      </div>
    </div>
  );
}

interface CellsProps {
  readonly claim: ClaimRecord;
  /** If defined, it is shown instead of the state. Empty means unassigned. */
  readonly assignee: string | undefined;
  readonly now: number;
}

/** Uses plain elements because Mantine components compute their styles on every render, which slows scrolling. */
const Cells = memo(function Cells({ claim, assignee, now }: CellsProps): ReactNode {
  const badge = stateBadge(claim);
  const color = `--mantine-color-${badge.color}-light`;
  return (
    <>
      <span role="gridcell" className={classes["truncate"] ?? ""}>
        {/* A described claim's ID is usually a hash, so it comes last, where the cell is cut off. */}
        {descriptionFields(claim).map(([name, text]) => (
          <span key={name} title={name}>
            <EscapedText text={text} /> ·{" "}
          </span>
        ))}
        <EscapedCode text={claim.eventId} />
      </span>
      {assignee === undefined ? (
        <span role="gridcell" className={classes["state"]} style={{ background: `var(${color})`, color: `var(${color}-color)` }}>
          {badge.label}
        </span>
      ) : (
        <span role="gridcell" className={classes["truncate"] ?? ""}>
          {assignee === "" ? "Unassigned" : <EscapedText text={assignee} />}
        </span>
      )}
      <span role="gridcell" className={classes["truncate"] ?? ""}>
        {claim.consumer}
      </span>
      <span role="gridcell">{claim.attempt}</span>
      <span role="gridcell" className={classes["dimmed"] ?? ""}>
        {formatRelative(claim.claimedAt, now)}
      </span>
    </>
  );
});
