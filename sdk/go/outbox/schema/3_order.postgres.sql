-- Finds whether a key has any events, and whether an earlier one blocks the next.
-- state precedes seq so that queries can skip sent events.
CREATE INDEX IF NOT EXISTS warifu_outbox_order ON warifu_outbox (order_key, state, seq)
