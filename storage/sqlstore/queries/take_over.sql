-- Grants the next attempt after a release or lease expiry, or recovers an event in doubt. Keeps the
-- policy, the first claim's time and the event time. Takeover 5 is an abandoned attempt that followed
-- an expired lease, and passes that cause on. A live note means that a lock blocked the holder.
-- indexes: registry_notes@registry_notes_pkey
UPDATE claim_records AS c
SET
  version = c.version + 1, state = CASE WHEN i.outcome IS NULL THEN 1 ELSE 4 END, ended_at = CASE WHEN i.outcome IS NOT NULL THEN t.dated END,
  takeover = CASE WHEN c.state = 2 AND c.takeover IS DISTINCT FROM 5 THEN 2 ELSE 1 END,
  attempt = coalesce(c.attempt, 1) + 1, attempt_id = i.attempt_id, fence = greatest((extract(epoch FROM t.at) * 1000000)::INT8, c.fence + 1),
  lease_tenant = CASE WHEN i.outcome IS NULL THEN i.tenant_id END,
  ends_in_doubt = i.outcome IS NULL AND ((c.hold AND c.step_state IS DISTINCT FROM 2) OR coalesce(i.step_state, c.step_state, 0) > 0
    OR coalesce(coalesce(c.attempt, 1) + 1 >= c.attempts_max, false)),
  steps = coalesce(i.steps, c.steps), step_state = CASE WHEN i.step_state < 2 THEN nullif(i.step_state, 0) ELSE c.step_state END,
  hold = c.hold AND (c.step_state = 2 AND i.step_state < 2) IS NOT TRUE,
  granted_at = t.dated, lease_until = t.dated + i.lease, hold_until = t.dated + greatest(c.hold_max, i.lease),
  expires_at = greatest(c.expires_at, CASE WHEN t.dated > t.at THEN t.dated + c.retention END, t.dated + i.lease + c.redelivery_window),
  digests = i.digests, outcome = i.outcome, result_info = i.result_info, history = i.history,
  result = CASE WHEN i.outcome IS NULL THEN coalesce(c.result || i.results, c.result, i.results) ELSE i.result END,
  progress = CASE WHEN i.outcome IS NULL THEN i.progress END
FROM
  (SELECT greatest($1::TIMESTAMPTZ, CASE WHEN now() NOT BETWEEN $2::TIMESTAMPTZ - INTERVAL '1 hour' AND $2::TIMESTAMPTZ + INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS at,
          coalesce($1::TIMESTAMPTZ, CASE WHEN now() < $2::TIMESTAMPTZ - INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS dated) AS t,
  unnest($3::INT2[], $4::INT2[], $5::BYTEA[], $6::INT8[], $7::INT8[], $8::INT8[], $9::UUID[], $10::BYTEA[], $11::INTERVAL[], $12::INT2[], $13::BYTEA[], $14::BYTEA[], $15::INT8[], $16::TEXT[], $17::BYTEA[], $18::BYTEA[], $19::INT2[], $20::BYTEA[], $21::BYTEA[])
    AS i (n, shard, key, fence, version, tenant_id, attempt_id, digests, lease, outcome, result_info, result, recover_fence, holder_note, history, progress, step_state, steps, results)
WHERE c.shard = i.shard AND c.key = i.key
  AND c.fence = i.fence AND c.version = i.version
  AND (c.state = 2 OR (c.state = 1 AND c.lease_until <= t.at AND NOT c.hold AND (coalesce(c.attempt, 1) >= c.attempts_max) IS NOT TRUE)
    OR (i.recover_fence = c.fence AND (c.state = 3 OR (c.state = 1 AND c.lease_until <= t.at AND c.hold))
      AND (i.outcome IS NOT NULL OR c.attempts_max IS NULL OR coalesce(c.attempt, 1) < c.attempts_max)))
  AND NOT EXISTS (SELECT 1 FROM registry_notes AS h WHERE h.name = i.holder_note AND h.until_at > t.at)
RETURNING i.n
