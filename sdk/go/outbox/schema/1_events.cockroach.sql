-- One row per event. Times are microseconds since the Unix epoch, from the database
-- clock. States: 0 waiting, 1 sent, 2 parked, 3 skipped.
-- Indexes are declared with the table, because CockroachDB 26.1 and later lock a new
-- table's schema, and a migration tool's CREATE INDEX then fails.
-- The index of sent events is hash-sharded because increasing timestamps would send
-- every write to one range.
CREATE TABLE IF NOT EXISTS warifu_outbox (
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
  error TEXT NOT NULL,
  INDEX warifu_outbox_waiting (slot, seq) WHERE state = 0,
  INDEX warifu_outbox_order (order_key, state, seq),
  INDEX warifu_outbox_heads (slot, order_key, seq) WHERE state < 1 AND order_key >= '',
  INDEX warifu_outbox_parked (id) WHERE state = 2,
  INDEX warifu_outbox_done (changed_at) USING HASH WHERE state IN (1, 3)
)
