/**
 * The oldest expired records. Records without an outcome are kept for an operator. A separate
 * statement, because CockroachDB does not constrain a scan by a subquery's result.
 */
export const sweepScan = `\
SELECT encode(i.key_hash, 'hex') AS key_hex FROM warifu_inbox AS i
WHERE i.expires_at <= now() - $1::INT8 * INTERVAL '1 microsecond' AND i.outcome > 0
ORDER BY i.expires_at
LIMIT $2::INT8`;

/** Repeats the scan's condition, because a key may have a new record by now. */
export const sweep = `\
DELETE FROM warifu_inbox
WHERE key_hash = ANY ($2::BYTEA[])
  AND expires_at <= now() - $1::INT8 * INTERVAL '1 microsecond' AND outcome > 0`;
