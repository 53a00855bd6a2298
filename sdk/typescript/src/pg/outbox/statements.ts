/** The outbox's SQL. It must match sdk/go/outbox, whose SQL files explain each statement. */

export const defaultTable = "warifu_outbox";
/** A table's name must leave room for this suffix. */
export const longestSuffix = "_waiting";

const now = "(extract(epoch FROM now()) * 1000000)::INT8";

/** Adds an event, and returns no row if its ID exists. The key's row stays locked, so positions follow commit order. */
export function insert(table: string): string {
  return `\
WITH k AS (
  INSERT INTO ${table}_keys AS old (order_key, seq)
  SELECT $2::TEXT, ${now} WHERE $2::TEXT <> ''
  ON CONFLICT (order_key) DO UPDATE
    SET seq = CASE WHEN excluded.seq > old.seq THEN excluded.seq ELSE old.seq + 1 END
  RETURNING seq
)
INSERT INTO ${table}
  (id, order_key, seq, slot, topic, body, content_type, headers, made_at, state, attempts, due_at, changed_at, error)
SELECT
  $1::TEXT, $2::TEXT, coalesce((SELECT seq FROM k), ${now}), $3::INT2, $4::TEXT, $5::BYTEA, $6::TEXT, $7::TEXT,
  coalesce($8::INT8, ${now}), 0, 0, 0, ${now}, ''
ON CONFLICT (id) DO NOTHING
RETURNING seq`;
}

const eventColumns = `\
  id TEXT NOT NULL PRIMARY KEY,
  order_key TEXT NOT NULL,
  seq INT8 NOT NULL,
  slot INT2 NOT NULL,
  topic TEXT NOT NULL,
  body BYTEA NOT NULL,
  content_type TEXT NOT NULL,
  headers TEXT NOT NULL,
  made_at INT8 NOT NULL,
  state INT2 NOT NULL,
  attempts INT8 NOT NULL,
  due_at INT8 NOT NULL,
  changed_at INT8 NOT NULL,
  error TEXT NOT NULL`;

const keyColumns = `\
  order_key TEXT NOT NULL PRIMARY KEY,
  seq INT8 NOT NULL`;

function postgresTables(table: string, index: string): string {
  return `\
CREATE TABLE IF NOT EXISTS ${table} (
${eventColumns}
);

CREATE INDEX IF NOT EXISTS ${index}_waiting ON ${table} (slot, seq) WHERE state = 0;

CREATE INDEX IF NOT EXISTS ${index}_order ON ${table} (order_key, state, seq);

CREATE INDEX IF NOT EXISTS ${index}_heads ON ${table} (slot, order_key, seq) WHERE state < 1 AND order_key >= '';

CREATE INDEX IF NOT EXISTS ${index}_parked ON ${table} (id) WHERE state = 2;

CREATE INDEX IF NOT EXISTS ${index}_done ON ${table} (changed_at) WHERE state IN (1, 3);

CREATE TABLE IF NOT EXISTS ${table}_keys (
${keyColumns}
);

CREATE INDEX IF NOT EXISTS ${index}_idle ON ${table}_keys (seq);`;
}

/** CockroachDB 26.1 and later lock a new table's schema, so a migration tool could not add the indexes afterwards. */
function cockroachTables(table: string, index: string): string {
  return `\
CREATE TABLE IF NOT EXISTS ${table} (
${eventColumns},
  INDEX ${index}_waiting (slot, seq) WHERE state = 0,
  INDEX ${index}_order (order_key, state, seq),
  INDEX ${index}_heads (slot, order_key, seq) WHERE state < 1 AND order_key >= '',
  INDEX ${index}_parked (id) WHERE state = 2,
  INDEX ${index}_done (changed_at) USING HASH WHERE state IN (1, 3)
);

CREATE TABLE IF NOT EXISTS ${table}_keys (
${keyColumns},
  INDEX ${index}_idle (seq) USING HASH
);`;
}

export function ddl(dialect: string, table: string): string {
  if (dialect !== "postgres" && dialect !== "cockroach") throw new TypeError(`outbox: dialect "${dialect}": must be postgres or cockroach`);
  const tables = dialect === "cockroach" ? cockroachTables : postgresTables;
  const index = table.slice(table.indexOf(".") + 1); // an index is always in its table's schema
  return `\
-- Warifu outbox, ${dialect}, schema version 1

${tables(table, index)}

CREATE TABLE IF NOT EXISTS ${table}_leases (
  slot INT2 NOT NULL PRIMARY KEY,
  token TEXT NOT NULL,
  leased_until INT8 NOT NULL
);

INSERT INTO ${table}_leases (slot, token, leased_until)
WITH RECURSIVE slots (slot) AS (SELECT 0 UNION ALL SELECT slot + 1 FROM slots WHERE slot < 64)
SELECT slot, '', 0 FROM slots WHERE true
ON CONFLICT (slot) DO NOTHING;
`;
}
