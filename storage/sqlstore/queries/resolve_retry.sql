-- An operator releases a claim so that it runs again. The old owner can still complete it until
-- the next grant. It may change the steps. While one stays open, it only ends the lease.
UPDATE claim_records AS c
SET
  version = c.version + 1, history = i.history, progress = i.progress, result = coalesce(c.result || i.results, c.result, i.results),
  steps = coalesce(i.steps, c.steps), step_state = CASE WHEN i.step_state < 2 THEN nullif(i.step_state, 0) ELSE c.step_state END,
  hold = c.hold AND (c.step_state = 2 AND i.step_state < 2) IS NOT TRUE,
  state = CASE WHEN coalesce(i.step_state, c.step_state, 0) >= 2 THEN c.state ELSE 2 END,
  ended_at = CASE WHEN coalesce(i.step_state, c.step_state, 0) >= 2 THEN c.ended_at ELSE t.dated END,
  lease_tenant = CASE WHEN coalesce(i.step_state, c.step_state, 0) >= 2 THEN c.lease_tenant END,
  lease_until = CASE WHEN coalesce(i.step_state, c.step_state, 0) >= 2 THEN least(c.lease_until, t.at) ELSE c.lease_until END,
  ends_in_doubt = CASE WHEN coalesce(i.step_state, c.step_state, 0) >= 2 THEN c.ends_in_doubt ELSE coalesce(i.step_state, c.step_state, 0) > 0 END,
  expires_at = greatest(c.expires_at, CASE WHEN t.dated > t.at THEN t.dated + c.retention END, greatest(t.dated, c.lease_until) + c.redelivery_window)
FROM
  (SELECT greatest($1::TIMESTAMPTZ, CASE WHEN now() NOT BETWEEN $2::TIMESTAMPTZ - INTERVAL '1 hour' AND $2::TIMESTAMPTZ + INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS at,
          coalesce($1::TIMESTAMPTZ, CASE WHEN now() < $2::TIMESTAMPTZ - INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS dated) AS t,
  unnest($3::INT2[], $4::INT2[], $5::BYTEA[], $6::INT8[], $7::INT8[], $8::BYTEA[], $9::BYTEA[], $10::INT2[], $11::BYTEA[], $12::BYTEA[])
    AS i (n, shard, key, fence, version, history, progress, step_state, steps, results)
WHERE c.shard = i.shard AND c.key = i.key
  AND c.fence = i.fence AND c.version = i.version AND c.state IN (1, 2, 3)
RETURNING i.n
