-- Finds the candidates of sweep_scan and deletes them by their physical address, so no
-- page of the primary key is read. Locked rows are skipped: the statement never waits
-- for a claim and cannot deadlock with one. The guard is checked again on the locked
-- row, in a form that no index serves. Returns the counts, the earliest expiry and the
-- last candidate, or no row if nothing is due.
WITH due AS MATERIALIZED (
  SELECT c.ctid AS address, c.expires_at, c.tenant_id, c.consumer, c.event_id
  FROM claims AS c
  WHERE c.expiry_shard = $1::INT2 AND c.expires_at <= $2::TIMESTAMPTZ AND c.expires_at >= $3::TIMESTAMPTZ
    AND (c.expires_at, c.tenant_id, c.consumer, c.event_id) > ($3::TIMESTAMPTZ, $4::INT8, $5::TEXT, $6::TEXT)
    AND (c.state IN (2, 4, 5) OR (c.state = 1 AND NOT c.hold AND (c.attempts_max = 0 OR c.attempt < c.attempts_max)))
  ORDER BY c.expires_at, c.tenant_id, c.consumer, c.event_id
  LIMIT $7::INT8
), locked AS MATERIALIZED (
  SELECT c.ctid AS address
  FROM claims AS c
  WHERE c.ctid = ANY (ARRAY(SELECT address FROM due))
  FOR UPDATE SKIP LOCKED
), gone AS (
  DELETE FROM claims AS c
  WHERE c.ctid = ANY (ARRAY(SELECT address FROM locked))
    AND CASE WHEN c.expires_at <= $2::TIMESTAMPTZ
      THEN c.state IN (2, 4, 5) OR (c.state = 1 AND NOT c.hold AND (c.attempts_max = 0 OR c.attempt < c.attempts_max) AND c.lease_until <= $8::TIMESTAMPTZ) END
  RETURNING c.shard, c.tenant_id, c.consumer, c.event_id, c.aside_bytes
), bodies AS (
  DELETE FROM claim_results AS r
  USING gone AS i
  WHERE i.aside_bytes > 0
    AND r.shard = i.shard AND r.tenant_id = i.tenant_id AND r.consumer = i.consumer AND r.event_id = i.event_id
)
SELECT
  (SELECT count(*) FROM due), (SELECT count(*) FROM gone), (SELECT min(expires_at) FROM due),
  d.expires_at, d.tenant_id, d.consumer, d.event_id
FROM due AS d
WHERE d.expires_at = (SELECT max(expires_at) FROM due)
ORDER BY d.tenant_id DESC, d.consumer DESC, d.event_id DESC
LIMIT 1
