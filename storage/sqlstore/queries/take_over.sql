-- Grants the next attempt after a release or lease expiry, or recovers an event in doubt. Keeps the
-- policy, the first claim's time and the event time. Takeover 5 is an abandoned attempt that followed
-- an expired lease, and passes that cause on. A live note means that a lock blocked the holder.
-- indexes: registry_notes@registry_notes_pkey
UPDATE claims AS c
SET
  version = c.version + 1, state = CASE WHEN i.outcome = 0 THEN 1 ELSE 4 END,
  takeover = CASE WHEN c.state = 2 AND c.takeover <> 5 THEN 2 ELSE 1 END, attempt = c.attempt + 1, attempt_id = i.attempt_id,
  fence = greatest((extract(epoch FROM t.at) * 1000000)::INT8, c.fence + 1), digests = i.digests,
  granted_at = t.dated, lease_until = t.dated + i.lease, hold_until = t.dated + greatest(c.hold_max, i.lease),
  expires_at = greatest(c.expires_at, CASE WHEN t.dated > t.at THEN t.dated + c.retention END, t.dated + i.lease + c.redelivery_window), ended_at = CASE WHEN i.outcome = 0 THEN NULL ELSE t.dated END,
  outcome = i.outcome, omitted = i.omitted, content_type = i.content_type, metadata = i.metadata,
  result_sum = i.result_sum, result = i.result, aside_bytes = i.aside_bytes, history = i.history
FROM
  (SELECT greatest($1::TIMESTAMPTZ, CASE WHEN now() NOT BETWEEN $2::TIMESTAMPTZ - INTERVAL '1 hour' AND $2::TIMESTAMPTZ + INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS at,
          coalesce($1::TIMESTAMPTZ, CASE WHEN now() < $2::TIMESTAMPTZ - INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS dated) AS t,
  unnest(
    $3::INT2[], $4::INT2[], $5::INT8[], $6::TEXT[], $7::TEXT[],
    $8::INT8[], $9::INT8[], $10::UUID[], $11::BYTEA[], $12::INTERVAL[], $13::INT2[], $14::INT2[], $15::TEXT[], $16::BYTEA[], $17::BYTEA[], $18::BYTEA[], $19::INT8[], $20::INT8[], $21::TEXT[], $22::BYTEA[]
  ) AS i (
    n, shard, tenant_id, consumer, event_id,
    fence, version, attempt_id, digests, lease, outcome, omitted, content_type, metadata, result_sum, result, aside_bytes, recover_fence, holder_note, history
  )
WHERE c.shard = i.shard AND c.tenant_id = i.tenant_id AND c.consumer = i.consumer AND c.event_id = i.event_id
  AND c.fence = i.fence AND c.version = i.version
  AND (c.state = 2 OR (c.state = 1 AND c.lease_until <= t.at AND NOT c.hold AND (c.attempts_max = 0 OR c.attempt < c.attempts_max))
    OR (i.recover_fence = c.fence AND (c.state = 3 OR (c.state = 1 AND c.lease_until <= t.at AND c.hold))
      AND (i.outcome <> 0 OR c.attempts_max = 0 OR c.attempt < c.attempts_max)))
  AND NOT EXISTS (SELECT 1 FROM registry_notes AS h WHERE h.name = i.holder_note AND h.until_at > t.at)
RETURNING i.n
