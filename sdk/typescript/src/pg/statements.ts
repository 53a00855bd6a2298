/** Validates the inbox table's name, and substitutes it into the schema and the queries. */

import {
  clock, complete, completeOne, forget, get, insert, lock, poison, recorded, sideDelete, sideLock, sidePut, sweep, sweepScan,
} from "./queries.js";
import { schema } from "./schema.js";

export const defaultTable = "warifu_inbox";

/** The SQL dialects for which `ddl` can generate a schema. */
export type Dialect = "postgres" | "cockroach";

const schemaVersion = 1;
/** The length at which PostgreSQL truncates identifiers. */
const identifierBytesMax = 63;

/** Returns an error message for a name that would need quoting or that PostgreSQL would truncate once `suffix` is added. */
export function tableNameError(name: string, suffix = "_expiry"): string | undefined {
  const baseMax = identifierBytesMax - suffix.length;
  const [namespace, base] = split(name);
  if (/^([a-z_][a-z0-9_]*\.)?[a-z_][a-z0-9_]*$/.test(name) && base.length <= baseMax && namespace.length <= identifierBytesMax) {
    return undefined;
  }
  return `table "${name}": the name must be 1-${String(baseMax)} characters from [a-z0-9_] and must not start with a digit; a schema prefix is optional`;
}

function split(name: string): readonly [namespace: string, base: string] {
  const dot = name.indexOf(".");
  return [name.slice(0, Math.max(dot, 0)), name.slice(dot + 1)];
}

/** Replaces the default table and index names in SQL. The index gets no schema prefix: it is always in its table's schema. */
function renamed(text: string, name: string): string {
  return text.replace(/warifu_inbox(_expiry)?/g, (_, index?: string) => (index === undefined ? name : split(name)[1] + index));
}

/**
 * Returns the statements that create the table, as `warifu inbox ddl` prints them. They are safe to run again.
 *
 * @param name - The table's name, optionally with a schema ("app.seen"). Default: "warifu_inbox".
 * @throws TypeError if the name is too long or would need quoting.
 */
export function ddl(dialect: Dialect = "postgres", name: string = defaultTable): string {
  // JavaScript callers can pass any value.
  if (!Object.hasOwn(schema, dialect)) throw new TypeError(`inbox: dialect "${dialect}": must be postgres or cockroach`);
  const error = tableNameError(name);
  if (error !== undefined) throw new TypeError(`inbox: ${error}`);
  const steps = schema[dialect].map((step) => `\n${renamed(step, name)};\n`);
  return `-- Warifu inbox, ${dialect}, schema version ${String(schemaVersion)}\n${steps.join("")}`;
}

const templates = {
  insert, get, recorded, lock, complete, completeOne, forget, poison, sweepScan, sweep, clock, sideLock, sidePut, sideDelete,
};

export type Statements = Readonly<Record<keyof typeof templates, string>>;

export function statementsOf(name: string): Statements {
  const text = (key: keyof typeof templates): string => renamed(templates[key], name);
  return {
    insert: text("insert"),
    get: text("get"),
    recorded: text("recorded"),
    lock: text("lock"),
    complete: text("complete"),
    completeOne: text("completeOne"),
    forget: text("forget"),
    poison: text("poison"),
    sweepScan: text("sweepScan"),
    sweep: text("sweep"),
    clock: text("clock"),
    sideLock: text("sideLock"),
    sidePut: text("sidePut"),
    sideDelete: text("sideDelete"),
  };
}
