-- Finds sent and skipped events for the sweep.
CREATE INDEX IF NOT EXISTS warifu_outbox_done ON warifu_outbox (changed_at) WHERE state IN (1, 3)
