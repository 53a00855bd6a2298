-- Stores the failure that an unfinished claim's owner has reported, and may release the claim as release.sql does.
UPDATE claim_records AS c
SET
  version = c.version + 1, progress = i.progress,
  state = CASE WHEN i.releases AND coalesce(c.step_state, 0) < 2 THEN 2 ELSE c.state END,
  ended_at = CASE WHEN i.releases AND coalesce(c.step_state, 0) < 2 THEN t.dated ELSE c.ended_at END,
  lease_tenant = CASE WHEN i.releases AND coalesce(c.step_state, 0) < 2 THEN NULL ELSE c.lease_tenant END,
  ends_in_doubt = CASE WHEN i.releases AND coalesce(c.step_state, 0) < 2 THEN c.step_state IS NOT NULL ELSE c.ends_in_doubt END,
  lease_until = CASE WHEN i.releases AND c.step_state >= 2 THEN least(c.lease_until, t.at) ELSE c.lease_until END,
  expires_at = greatest(c.expires_at, CASE WHEN t.dated > t.at THEN t.dated + c.retention END, greatest(t.dated, c.lease_until) + c.redelivery_window)
FROM
  (SELECT greatest($1::TIMESTAMPTZ, CASE WHEN now() NOT BETWEEN $2::TIMESTAMPTZ - INTERVAL '1 hour' AND $2::TIMESTAMPTZ + INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS at,
          coalesce($1::TIMESTAMPTZ, CASE WHEN now() < $2::TIMESTAMPTZ - INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS dated) AS t,
  unnest($3::INT2[], $4::INT2[], $5::BYTEA[], $6::INT8[], $7::INT8[], $8::BOOL[], $9::BYTEA[])
    AS i (n, shard, key, fence, version, releases, progress)
WHERE c.shard = i.shard AND c.key = i.key
  AND c.fence = i.fence AND c.version = i.version AND c.state IN (1, 2, 3)
RETURNING i.n
