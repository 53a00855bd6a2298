/** The index that the sweep reads. */
export const expiry = {
  postgres: `\
-- Finds expired records for the sweep, oldest first.
CREATE INDEX IF NOT EXISTS warifu_inbox_expiry ON warifu_inbox (expires_at)`,
  cockroach: `\
-- Finds expired records for the sweep. The index is hash-sharded because increasing
-- timestamps would send every write to one range.
CREATE INDEX IF NOT EXISTS warifu_inbox_expiry ON warifu_inbox (expires_at) USING HASH`,
} as const;
