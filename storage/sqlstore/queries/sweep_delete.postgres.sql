-- Finds the candidates of sweep_scan and deletes them by their physical address, so no
-- page of the primary key is read. Locked rows are skipped: the statement never waits
-- for a claim and cannot deadlock with one. The guard is checked again on the locked
-- row, in a form that no index serves. Returns the counts, the earliest expiry and the
-- last candidate, or no row if nothing is due.
WITH due AS MATERIALIZED (
  SELECT c.ctid AS address, c.expires_at, c.key
  FROM claim_records AS c
  WHERE c.expiry_shard = $1::INT2 AND c.expires_at <= $2::TIMESTAMPTZ AND c.expires_at >= $3::TIMESTAMPTZ
    AND (c.expires_at, c.key) > ($3::TIMESTAMPTZ, $4::BYTEA) AND c.state <> 3 AND NOT c.ends_in_doubt
  ORDER BY c.expires_at, c.key
  LIMIT $5::INT8
), locked AS MATERIALIZED (
  SELECT c.ctid AS address
  FROM claim_records AS c
  WHERE c.ctid = ANY (ARRAY(SELECT address FROM due))
  FOR UPDATE SKIP LOCKED
), gone AS (
  DELETE FROM claim_records AS c
  WHERE c.ctid = ANY (ARRAY(SELECT address FROM locked))
    AND CASE WHEN c.expires_at <= $2::TIMESTAMPTZ
      THEN c.state <> 3 AND NOT c.ends_in_doubt AND (c.state <> 1 OR c.lease_until <= $6::TIMESTAMPTZ) END
  RETURNING c.shard, c.key, c.result IS NULL OR c.spilled IS NOT NULL AS may_have_bodies
), bodies AS (
  DELETE FROM claim_bodies AS r
  USING gone AS i
  WHERE i.may_have_bodies AND r.shard = i.shard AND r.key = i.key
)
SELECT (SELECT count(*) FROM due), (SELECT count(*) FROM gone), (SELECT min(expires_at) FROM due), d.expires_at, d.key
FROM due AS d
WHERE d.expires_at = (SELECT max(expires_at) FROM due)
ORDER BY d.key DESC
LIMIT 1
