/** Prisma Client, which itself rejects queries that outlive their transaction. */

import { hasMethods, member } from "../shape.js";
import { UnsupportedLibraryError } from "../unsupported.js";
import { QueryGuard, type Library } from "./library.js";

interface Prisma {
  $queryRawUnsafe(text: string, ...values: unknown[]): Promise<readonly unknown[]>;
  $transaction(work: ((tx: Prisma) => Promise<unknown>) | readonly unknown[], options?: unknown): Promise<unknown>;
}

export const prisma: Library<Prisma> = {
  matches: (db) => hasMethods(db, "$queryRawUnsafe"),
  isPool: (db) => hasMethods(db, "$connect"),
  query: (db, text, values) => db.$queryRawUnsafe(text, ...values),
  transaction: async (db, work) => {
    checkEngine(db);
    const guard = new QueryGuard();
    return guard.run(work, (guarded) => db.$transaction((tx) => guarded(guardNested(tx, guard))));
  },
};

/** Refuses the JavaScript engine of Prisma 6. Only its version shows the defect, because a trial would cost a connection. */
function checkEngine(db: Prisma): void {
  const isOld = /^[1-6]\./.test(String(member(db, "_clientVersion")));
  if (!isOld || member(member(db, "_engineConfig"), "compilerWasm") === undefined) return;
  throw new UnsupportedLibraryError("Prisma", "it loses a pool slot whenever a COMMIT or ROLLBACK fails");
}

/**
 * Fails the nested transactions that outlive the work. Prisma rolls back one level at a time, so one that commits between
 * those steps would commit the whole transaction.
 */
function guardNested(tx: Prisma, guard: QueryGuard): Prisma {
  if (!hasMethods(tx, "$transaction")) return tx;
  const check = (): void => {
    const error = guard.errorFor();
    if (error !== undefined) throw error;
  };
  const nested: Prisma["$transaction"] = async (work, options) => {
    check();
    if (typeof work !== "function") return tx.$transaction(work, options); // a batch
    return tx.$transaction(async (inner) => {
      const result = await work(guardNested(inner, guard));
      check();
      return result;
    }, options);
  };
  return new Proxy(tx, { get: (_, name: string) => (name === "$transaction" ? nested : member(tx, name)) });
}
