/** Inserts the records of new events, and decides the others. The number of statements does not depend on their number. */

import type { Failed } from "../api/batch.js";
import type { Applied, Duplicate, InDoubt, Mismatch, TooOld, WarifuEvent } from "../api/event.js";
import { clockToleranceMs, isTooOldByBoth } from "./clock.js";
import { encodeDigests, keyHash } from "./columns.js";
import { microseconds, sweepGraceMs } from "./config.js";
import type { Answer, QueryFn } from "./driver.js";
import { bytesArray, textArray } from "./parameters.js";
import { dateOf, notAccepted, replay, rowReader } from "./record.js";
import type { Session } from "./session.js";
import { checkEvent } from "./validate.js";

/** A valid event and its columns. */
export interface Entry {
  readonly event: WarifuEvent;
  /** The row's primary key in hexadecimal, which all copies of the event share. */
  readonly key: string;
  readonly digests: string;
}

/** Throws INVALID if the event breaks a limit. */
export function entryOf(tenant: string, event: WarifuEvent): Entry {
  checkEvent(event);
  return { event, key: keyHash(tenant, event), digests: encodeDigests(event.digests ?? []) };
}

export type Decision = Applied | Duplicate | Mismatch | TooOld | InDoubt | Failed;

/** What the table says about some entries. Each is in one of `fresh`, `copies` and `decided`. */
export interface Admission<E extends Entry> {
  /** The entries whose records this transaction has inserted, in their order. */
  readonly fresh: E[];
  /** The later copies of those. */
  readonly copies: E[];
  readonly decided: Map<E, Decision>;
  /** Whether the records were inserted as succeeded, instead of without an outcome. */
  succeeded: boolean;
  /** When the transaction began, by the database's clock. */
  began: Date;
}

/** How often to try inserting a record. Another try is needed if a conflicting record is deleted before it can be read. */
const insertTries = 3;

/**
 * Writing each of many rows twice is slow, so on PostgreSQL they are inserted as succeeded. The caller must then forbid a
 * commit until the handler has ended. For one row, that would take more statements than it saves.
 */
export async function admit<E extends Entry>(session: Session, entries: readonly E[]): Promise<Admission<E>> {
  const admission: Admission<E> = { fresh: [], copies: [], decided: new Map(), succeeded: false, began: new Date(NaN) };
  let open = entries;
  for (let tries = 1; tries <= insertTries; tries++) {
    const column = rowReader((await insert(session, firstCopies(open), entries.length > 1, session.query)).rows[0]);
    if (column("synchronous") === "true") session.onStandby?.();
    admission.succeeded ||= column("outcome") === "1";
    admission.began = dateOf(column("recorded_ms"));
    const inserted = new Set(column("inserted").split(","));
    const again = await admitNew(session, open.filter(({ key }) => inserted.has(key)), admission);
    const existing = open.filter(({ key }) => !inserted.has(key));
    const deleted = await admitExisting(session, existing, column("synchronous") === "true", admission);
    open = [...again, ...deleted];
    if (open.length === 0) return tries === 1 ? admission : inListOrder(admission, entries);
  }
  // The SQLSTATE of a serialization failure, so that the caller's retry logic recognizes the error.
  throw Object.assign(new Error("inbox: the record was deleted concurrently; retry the transaction"), { code: "40001" });
}

function inListOrder<E extends Entry>(admission: Admission<E>, entries: readonly E[]): Admission<E> {
  const fresh = new Set(admission.fresh);
  return { ...admission, fresh: entries.filter((entry) => fresh.has(entry)) };
}

function firstCopies<E extends Entry>(entries: readonly E[]): E[] {
  const seen = new Set<string>();
  return entries.filter(({ key }) => seen.size < seen.add(key).size);
}

export function keysOf(entries: readonly Entry[]): string {
  return bytesArray(entries.map(({ key }) => key));
}

export function insert(
  { settings, tenant }: Session,
  entries: readonly Entry[],
  succeeded: boolean,
  query: QueryFn,
): Promise<Answer> {
  return query(settings.statements.insert, [
    entries.map(({ key }) => key).join(),
    tenant,
    entries.map(({ event }) => event.consumer).join(),
    textArray(entries.map(({ event }) => event.id)),
    entries.map(({ digests }) => digests).join("\n"),
    microseconds(settings.retentionMs),
    new Date(Date.now() - clockToleranceMs).toISOString(),
    succeeded ? "1" : "0",
  ]);
}

/** Removes the records of events whose time is unusable. Returns their later copies with a usable time, which need their own. */
async function admitNew<E extends Entry>(session: Session, entries: readonly E[], admission: Admission<E>): Promise<E[]> {
  const { retentionMs } = session.settings;
  const local = new Date();
  const accepted = new Set<string>();
  const refused = new Set<string>();
  const again: E[] = [];
  for (const entry of entries) {
    const isCopy = accepted.has(entry.key);
    const refusal = isCopy ? undefined : refuseTime(entry.event, admission.began, local, retentionMs);
    if (refusal !== undefined) admission.decided.set(entry, refusal);
    else if (refused.has(entry.key)) again.push(entry);
    else (isCopy ? admission.copies : admission.fresh).push(entry);
    (refusal === undefined ? accepted : refused).add(entry.key);
  }
  if (refused.size === 0) return again;
  const { rowCount } = await session.query(session.settings.statements.forget, [bytesArray([...refused])]);
  if (rowCount === refused.size) return again;
  throw new Error("inbox: cannot remove the record of an event that is too old: the record is missing");
}

function refuseTime(event: WarifuEvent, database: Date, local: Date, retentionMs: number): TooOld | Failed | undefined {
  try {
    const tooOld = isTooOldByBoth(event.time, database, local, retentionMs + sweepGraceMs);
    return tooOld ? { decision: "TOO_OLD", ...notAccepted } : undefined;
  } catch (error) {
    return { decision: "FAILED", accepted: false, error };
  }
}

/** Returns the entries whose records a sweep has deleted in the meantime. */
async function admitExisting<E extends Entry>(
  { settings, query }: Session,
  entries: readonly E[],
  synchronous: boolean,
  admission: Admission<E>,
): Promise<E[]> {
  if (entries.length === 0) return [];
  const keys = keysOf(firstCopies(entries));
  const rows = byKey(await query(settings.statements.get, [keys]));
  // A record may not be replicated yet. Locking it makes this transaction's commit wait until the standby has it.
  const kept = synchronous ? byKey(await query(settings.statements.lock, [keys])) : rows;
  return entries.filter((entry) => {
    if (!rows.has(entry.key) || !kept.has(entry.key)) return true;
    admission.decided.set(entry, decide(rows.get(entry.key), entry.event));
    return false;
  });
}

function byKey({ rows }: Answer): Map<string, unknown> {
  return new Map(rows.map((row) => [rowReader(row)("key_hex"), row]));
}

/** A corrupt record fails only its own event. */
function decide(row: unknown, event: WarifuEvent): Decision {
  try {
    return replay(row, event);
  } catch (error) {
    return { decision: "FAILED", accepted: false, error };
  }
}
