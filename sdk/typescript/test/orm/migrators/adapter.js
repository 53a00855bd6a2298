// The driver adapter for Prisma's WebAssembly migration engine. It is Prisma's own, with two gaps filled: that one cannot
// read the catalogs' type "char", and drops its shadow database while it is still connected.

import { randomUUID } from "node:crypto";
import { URL } from "node:url";
import { PrismaPg } from "@prisma/adapter-pg";
import pg from "pg";

const { CHAR, TEXT } = pg.types.builtins;
/** Prisma's ColumnTypeEnum.Character. */
const character = 6;

// The engine never clears its timeouts, which would keep the CLI running after its work.
globalThis.setTimeout = new Proxy(globalThis.setTimeout, { apply: (start, _, args) => start(...args).unref() });

async function connect(connectionString, afterwards) {
  const pool = new pg.Pool({ connectionString, allowExitOnIdle: true });
  const query = pool.query.bind(pool);
  const characters = new Set();
  pool.query = async (...args) => {
    const result = await query(...args);
    for (const field of result.fields.filter((f) => f.dataTypeID === CHAR)) {
      field.dataTypeID = TEXT;
      characters.add(field.name);
    }
    return result;
  };
  const adapter = await new PrismaPg(pool).connect();
  const queryRaw = adapter.queryRaw.bind(adapter);
  adapter.queryRaw = async (statement) => {
    const result = await queryRaw(statement);
    const columnTypes = result.columnTypes.map((type, i) => (characters.has(result.columnNames[i]) ? character : type));
    return { ...result, columnTypes };
  };
  adapter.dispose = () => pool.end().then(afterwards);
  return adapter;
}

export function adapterFor(url) {
  const connectToShadowDb = async () => {
    const [owner, name] = [new pg.Pool({ connectionString: url, allowExitOnIdle: true }), `shadow_${randomUUID().replaceAll("-", "")}`];
    await owner.query(`CREATE DATABASE ${name}`);
    return connect(new URL(name, url).href, () => owner.query(`DROP DATABASE ${name}`).then(() => owner.end()));
  };
  return { provider: "postgres", adapterName: "@prisma/adapter-pg", connect: () => connect(url), connectToShadowDb };
}
