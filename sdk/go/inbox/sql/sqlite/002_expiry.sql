-- Finds expired records for the sweep, oldest first.
CREATE INDEX IF NOT EXISTS warifu_inbox_expiry ON warifu_inbox (expires_at)
