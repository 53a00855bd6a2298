/** A pool of one connection that answers the inbox's own statements from memory, so that a real inbox runs under fake timers. */

import { Semaphore } from "../../src/consumer/wait.js";
import type { ConnectionPool } from "../../src/pg/driver.js";
import { statementsOf } from "../../src/pg/statements.js";

type Row = Record<string, string | null>;

const sql = statementsOf("warifu_inbox");

/** Parses the result of `textArray`. */
const textsOf = (literal = "") => JSON.parse(`[${literal.slice(1, -1)}]`) as string[];

export class MemoryPool {
  /** What the statement "EFFECT" has committed. */
  effects: string[] = [];
  transactions = 0;
  #rows = new Map<string, Row>();
  readonly #free = new Semaphore(1);
  readonly db = { connect: () => this.#connect() } as unknown as ConnectionPool;

  /** The committed crashes of each event that has a side row. */
  get crashes(): Record<string, number> {
    const sideRows = [...this.#rows.values()].filter((row) => row["event_id"] !== undefined);
    return Object.fromEntries(sideRows.map((row) => [String(row["event_id"]), Number(row["metadata"])]));
  }

  async #connect() {
    await this.#free.acquire([]);
    const [rows, effects] = [structuredClone(this.#rows), [...this.effects]];
    const query = (text: string, values: string[] = []) => {
      if (text === "BEGIN") this.transactions++;
      if (text === "EFFECT") effects.push(...values);
      if (text === "COMMIT") [this.#rows, this.effects] = [rows, effects];
      const answer = execute(rows, text, values);
      return Promise.resolve({ rows: answer, rowCount: answer.length, command: text });
    };
    return { query, release: () => this.#free.release() };
  }
}

/** Returns the rows that the statement selects or changes. Every record is a bare success. */
function execute(rows: Map<string, Row>, text: string, values: string[]): Row[] {
  const keys = values[0]?.match(/[\da-f]{64}/g) ?? [];
  const now = String(Date.now());
  const select = () => keys.map((key) => rows.get(key)).filter((row) => row !== undefined);
  const insert = (rowOf: (index: number) => Row) =>
    keys.filter((key, i) => !rows.has(key) && rows.set(key, { key_hex: key, content_type: "", ...rowOf(i) }));
  switch (text) {
    case sql.insert: {
      const digests = values[4]!.split("\n");
      const inserted = insert((i) => ({ digests: digests[i]!, outcome: "1", omitted: "0", metadata: "", body: null, recorded_ms: now }));
      return [{ inserted: inserted.join(), outcome: values[7]!, recorded_ms: now, synchronous: "false" }];
    }
    case sql.sideLock:
      insert((i) => ({ event_id: textsOf(values[3])[i]!, metadata: "0" }));
      return select();
    case sql.sidePut:
      return select().map((row, i) =>
        Object.assign(row, { metadata: textsOf(values[1])[i]!, content_type: textsOf(values[2])[i]! }));
    case sql.sideDelete:
      for (const key of keys) rows.delete(key);
      return [];
    case sql.clock:
      return [{ now_ms: now }];
    default:
      return [sql.get, sql.complete, sql.completeOne].includes(text) ? select() : [];
  }
}
