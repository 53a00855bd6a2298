/** The inbox's DDL. It must match the Go SDK's and `warifu inbox ddl` byte for byte. */

const comment = `\
-- One row per processed event. key_hash is a 32-byte hash of tenant, consumer and
-- event_id, so index entries have a fixed size, do not depend on the collation and
-- spread evenly over CockroachDB ranges. The three columns are also stored as text
-- so that you can read and query them. Outcome 0 marks a record whose
-- transaction is still open. A committed row with outcome 0 means that the
-- application committed before the handler finished.`;

const columns = `\
  key_hash     BYTEA       NOT NULL,
  tenant       TEXT        NOT NULL,
  consumer     TEXT        NOT NULL,
  event_id     TEXT        NOT NULL,
  digests      TEXT        NOT NULL,
  outcome      INT2        NOT NULL CHECK (outcome BETWEEN 0 AND 2),
  omitted      INT2        NOT NULL,
  content_type TEXT        NOT NULL,
  metadata     TEXT        NOT NULL,
  body         BYTEA,
  recorded_at  TIMESTAMPTZ NOT NULL,
  expires_at   TIMESTAMPTZ NOT NULL,
  PRIMARY KEY (key_hash)`;

/** Each dialect's statements, in order. */
export const schema = {
  postgres: [`\
${comment}
CREATE TABLE IF NOT EXISTS warifu_inbox (
${columns}
)`, `\
-- Finds expired records for the sweep, oldest first.
CREATE INDEX IF NOT EXISTS warifu_inbox_expiry ON warifu_inbox (expires_at)`],
  cockroach: [`\
${comment}
-- The index finds expired records for the sweep. It is hash-sharded because increasing
-- timestamps would send every write to one range.
-- Indexes are declared with the table, because CockroachDB 26.1 and later lock a new
-- table's schema, and a migration tool's CREATE INDEX then fails.
CREATE TABLE IF NOT EXISTS warifu_inbox (
${columns},
  INDEX warifu_inbox_expiry (expires_at) USING HASH
)`],
} as const;
