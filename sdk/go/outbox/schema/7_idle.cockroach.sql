-- Finds idle keys for the sweep. The index is hash-sharded because increasing
-- timestamps would send every write to one range.
CREATE INDEX IF NOT EXISTS warifu_outbox_idle ON warifu_outbox_keys (seq) USING HASH
