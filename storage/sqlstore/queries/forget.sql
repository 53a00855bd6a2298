-- Drops the digests, the result, the progress and the steps. Keeps the fence and attempt ID, so that a delayed
-- request from that attempt cannot recreate the record.
UPDATE claim_records AS c
SET
  version = coalesce(c.version, 2) + 1, state = 5, ended_at = t.dated, lease_tenant = NULL, ends_in_doubt = false,
  expires_at = greatest(
    c.expires_at, CASE WHEN t.dated > t.at THEN t.dated + coalesce(c.retention, 2 * coalesce(c.redelivery_window, INTERVAL '24 hours')) END,
    greatest(t.dated, c.lease_until) + coalesce(c.redelivery_window, INTERVAL '24 hours')
  ),
  digests = NULL, event_time = NULL, outcome = NULL, result_info = NULL, result = NULL, history = i.history, progress = NULL, steps = NULL
FROM
  (SELECT greatest($1::TIMESTAMPTZ, CASE WHEN now() NOT BETWEEN $2::TIMESTAMPTZ - INTERVAL '1 hour' AND $2::TIMESTAMPTZ + INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS at,
          coalesce($1::TIMESTAMPTZ, CASE WHEN now() < $2::TIMESTAMPTZ - INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS dated) AS t,
  unnest($3::INT2[], $4::INT2[], $5::BYTEA[], $6::INT8[], $7::INT8[], $8::BYTEA[])
    AS i (n, shard, key, fence, version, history)
WHERE c.shard = i.shard AND c.key = i.key
  AND c.fence = i.fence AND coalesce(c.version, 2) = i.version AND c.state <> 5 AND NOT (c.state = 1 AND c.lease_until > t.at)
RETURNING i.n
