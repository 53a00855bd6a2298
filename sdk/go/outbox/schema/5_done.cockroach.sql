-- Finds sent and skipped events for the sweep. The index is hash-sharded because
-- increasing timestamps would send every write to one range.
CREATE INDEX IF NOT EXISTS warifu_outbox_done ON warifu_outbox (changed_at) USING HASH WHERE state IN (1, 3)
