-- An operator completes an unfinished, unexpired claim that is in the expected state. An expired
-- lease under HOLD counts as in doubt even before the lease monitor stores that state.
UPDATE claims AS c
SET
  version = c.version + 1, state = 4, ended_at = t.dated,
  expires_at = greatest(c.expires_at, CASE WHEN t.dated > t.at THEN t.dated + c.retention END, greatest(t.dated, c.lease_until) + c.redelivery_window),
  outcome = i.outcome, omitted = i.omitted, content_type = i.content_type, metadata = i.metadata,
  result_sum = i.result_sum, result = i.result, aside_bytes = i.aside_bytes, history = i.history
FROM
  (SELECT greatest($1::TIMESTAMPTZ, CASE WHEN now() NOT BETWEEN $2::TIMESTAMPTZ - INTERVAL '1 hour' AND $2::TIMESTAMPTZ + INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS at,
          coalesce($1::TIMESTAMPTZ, CASE WHEN now() < $2::TIMESTAMPTZ - INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS dated) AS t,
  unnest(
    $3::INT2[], $4::INT2[], $5::INT8[], $6::TEXT[], $7::TEXT[],
    $8::INT8[], $9::INT8[], $10::INT2[], $11::INT2[], $12::TEXT[], $13::BYTEA[], $14::BYTEA[], $15::BYTEA[], $16::INT8[], $17::INT2[], $18::BYTEA[]
  ) AS i (
    n, shard, tenant_id, consumer, event_id,
    fence, version, outcome, omitted, content_type, metadata, result_sum, result, aside_bytes, expected, history
  )
WHERE c.shard = i.shard AND c.tenant_id = i.tenant_id AND c.consumer = i.consumer AND c.event_id = i.event_id
  AND c.fence = i.fence AND c.version = i.version
  AND CASE
    WHEN c.state = 3 OR (c.state = 1 AND c.lease_until <= t.at AND c.hold) THEN i.expected = 3
    WHEN c.state = 1 THEN i.expected = 1 AND (c.lease_until > t.at OR c.expires_at > t.at OR c.attempts_max BETWEEN 1 AND c.attempt)
    ELSE c.state = 2 AND i.expected = 2 AND c.expires_at > t.at
    END
RETURNING i.n
