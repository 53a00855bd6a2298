/** Reads and writes the side rows of attempts.ts. They have the same format as the Go SDK's. */

import type { WarifuEvent } from "../api/event.js";
import { decodeAttempts, encodeAttempts, type SideRows } from "./attempts.js";
import { keyHash } from "./columns.js";
import { microseconds } from "./config.js";
import type { QueryFn } from "./driver.js";
import { bytesArray, textArray } from "./parameters.js";
import { rowReader } from "./record.js";
import { type Pool, retry, type RunContext, runStatements } from "./run.js";

export function sideRows(pool: Pool, { settings, tenant }: Omit<RunContext, "signal">, events: readonly WarifuEvent[]): SideRows {
  const { sideLock, sidePut, sideDelete } = settings.statements;
  const names = events.map(({ consumer, id }) => ({ consumer: `${consumer}#attempts`, id })); // real consumer names never contain "#"
  const keys = names.map((name) => keyHash(tenant, name));
  const lock = (query: QueryFn): ReturnType<QueryFn> => query(sideLock, [
    bytesArray(keys),
    tenant,
    textArray(names.map(({ consumer }) => consumer)),
    textArray(names.map(({ id }) => id.replaceAll("\0", "\uFFFD"))),
    microseconds(settings.retentionMs),
  ]);
  const transaction = async (signal: AbortSignal, work: (query: QueryFn) => Promise<unknown>): Promise<void> => {
    await retry({ settings, signal }, false, () => runStatements(pool, signal, work));
  };
  return {
    update: (change, signal) => {
      const state = { unchanged: false };
      return transaction(signal, async (query) => {
        const locked = new Map((await lock(query)).rows.map((row) => [rowReader(row)("key_hex"), row]));
        const changed = keys.flatMap((key, index) => {
          const column = rowReader(locked.get(key));
          const row = change(decodeAttempts(Number(column("metadata")), column("content_type")), index);
          return row === undefined ? [] : [{ key, row }];
        });
        state.unchanged = changed.length === 0;
        if (state.unchanged) throw new Error("the side rows stay as they are"); // rolls back the lock, which may have inserted them
        return query(sidePut, [
          bytesArray(changed.map(({ key }) => key)),
          textArray(changed.map(({ row }) => String(row.crashes))),
          textArray(changed.map(({ row }) => encodeAttempts(row))),
        ]);
      }).catch((error: unknown) => {
        if (!state.unchanged) throw error;
      });
    },
    delete: (signal) => transaction(signal, async (query) => {
      if (keys.length > 1) await lock(query); // a DELETE locks its rows in any order, and could deadlock
      return query(sideDelete, [bytesArray(keys)]);
    }),
  };
}
