-- One row per event. Times are microseconds since the Unix epoch, from the database
-- clock. States: 0 waiting, 1 sent, 2 parked, 3 skipped.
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
  error TEXT NOT NULL
)
