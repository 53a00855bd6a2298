-- Finds idle keys for the sweep.
CREATE INDEX IF NOT EXISTS warifu_outbox_idle ON warifu_outbox_keys (seq)
