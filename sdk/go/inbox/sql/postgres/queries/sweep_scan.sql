-- The oldest expired records. Records without an outcome are kept for an operator.
SELECT i.key_hash FROM warifu_inbox AS i
WHERE i.expires_at <= now() - $1::INT8 * INTERVAL '1 microsecond' AND i.outcome > 0
ORDER BY i.expires_at
LIMIT $2::INT8
