-- Gives an attempt a new lease after its lease expired, if no other attempt has taken over.
UPDATE claim_records AS c
SET
  version = c.version + 1, state = CASE WHEN i.outcome IS NULL THEN 1 ELSE 4 END, ended_at = CASE WHEN i.outcome IS NOT NULL THEN t.dated END,
  lease_tenant = CASE WHEN i.outcome IS NULL THEN c.lease_tenant END, ends_in_doubt = c.ends_in_doubt AND i.outcome IS NULL,
  lease_until = t.dated + i.lease, hold_until = t.dated + greatest(c.hold_max, i.lease),
  expires_at = greatest(c.expires_at, CASE WHEN t.dated > t.at THEN t.dated + c.retention END, t.dated + i.lease + c.redelivery_window),
  outcome = i.outcome, result_info = i.result_info, result = CASE WHEN i.outcome IS NULL THEN c.result ELSE i.result END,
  progress = CASE WHEN i.outcome IS NULL THEN c.progress END
FROM
  (SELECT greatest($1::TIMESTAMPTZ, CASE WHEN now() NOT BETWEEN $2::TIMESTAMPTZ - INTERVAL '1 hour' AND $2::TIMESTAMPTZ + INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS at,
          coalesce($1::TIMESTAMPTZ, CASE WHEN now() < $2::TIMESTAMPTZ - INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS dated) AS t,
  unnest($3::INT2[], $4::INT2[], $5::BYTEA[], $6::INT8[], $7::INT8[], $8::UUID[], $9::INTERVAL[], $10::INT2[], $11::BYTEA[], $12::BYTEA[])
    AS i (n, shard, key, fence, version, attempt_id, lease, outcome, result_info, result)
WHERE c.shard = i.shard AND c.key = i.key
  AND c.fence = i.fence AND c.version = i.version AND c.attempt_id = i.attempt_id AND c.state = 1 AND c.lease_until <= t.at AND NOT c.hold
RETURNING i.n
