-- Puts an expired lease in doubt, or an expired record that has steps. Without CASE, PostgreSQL may scan
-- claim_records_monitored_idx instead of looking up the keys.
UPDATE claim_records AS c
SET
  version = c.version + 1, state = 3, ended_at = t.at, lease_tenant = NULL, ends_in_doubt = false,
  expires_at = greatest(c.expires_at, greatest(t.at, c.lease_until) + c.redelivery_window)
FROM
  (SELECT greatest($1::TIMESTAMPTZ, CASE WHEN now() NOT BETWEEN $2::TIMESTAMPTZ - INTERVAL '1 hour' AND $2::TIMESTAMPTZ + INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS at) AS t,
  unnest($3::INT2[], $4::INT2[], $5::BYTEA[], $6::INT8[], $7::INT8[]) AS i (n, shard, key, fence, version)
WHERE c.shard = i.shard AND c.key = i.key
  AND c.fence = i.fence AND c.version = i.version AND CASE WHEN c.ends_in_doubt
    THEN c.expires_at <= t.at OR (c.state = 1 AND c.lease_until <= t.at AND (c.hold OR coalesce(c.attempt, 1) >= c.attempts_max))
    ELSE false END
RETURNING i.n
