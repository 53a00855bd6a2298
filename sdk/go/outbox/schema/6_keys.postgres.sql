-- The last sequence number of each key. Writers of the same key lock its row, so
-- sequence numbers follow commit order.
CREATE TABLE IF NOT EXISTS warifu_outbox_keys (
  order_key TEXT NOT NULL PRIMARY KEY,
  seq INT8 NOT NULL
)
