-- The first $7 records of a key range in one shard that may match a filter. Each shard has a
-- separate statement, because CockroachDB plans a join of limited ranges as a full scan
-- (cockroachdb/cockroach issue 165983).
-- The range's last consumer has a branch of its own. With an upper bound on (consumer, event_id),
-- PostgreSQL would read the index to the end of that consumer.
SELECT
  l.consumer, l.event_id,
  l.version, l.state, l.takeover, l.attempt, l.attempt_id, l.fence, l.digests, l.event_time,
  l.claimed_at, l.granted_at, l.lease_until, l.hold_until, l.expires_at, l.ended_at, l.hold,
  l.attempts_max, l.redelivery_window, l.retention, l.hold_max, l.result_bytes_max, l.history, l.outcome,
  l.omitted, l.content_type, l.metadata, l.result_sum, l.aside_bytes
FROM (
  (
    SELECT
      c.consumer, c.event_id,
      c.version, c.state, c.takeover, c.attempt, c.attempt_id, c.fence, c.digests, c.event_time,
      c.claimed_at, c.granted_at, c.lease_until, c.hold_until, c.expires_at, c.ended_at, c.hold,
      c.attempts_max, c.redelivery_window, c.retention, c.hold_max, c.result_bytes_max, c.history, c.outcome,
      c.omitted, c.content_type, c.metadata, c.result_sum, c.aside_bytes
    FROM claims AS c
    WHERE c.shard = $1::INT2 AND c.tenant_id = $2::INT8
      AND (c.consumer, c.event_id) >= ($3::TEXT, $4::TEXT) AND c.consumer < $5::TEXT
      AND c.attempt >= $10::INT8 AND c.claimed_at <= $11::TIMESTAMPTZ AND (c.expires_at > $12::TIMESTAMPTZ OR c.state IN (1, 3))
      AND CASE WHEN c.state = 1 AND c.hold AND c.lease_until <= $8::TIMESTAMPTZ THEN 3 ELSE c.state END = ANY ($9::INT2[])
      AND c.outcome = ANY ($13::INT2[])
    ORDER BY c.consumer, c.event_id
    LIMIT $7::INT8
  )
  UNION ALL
  (
    SELECT
      c.consumer, c.event_id,
      c.version, c.state, c.takeover, c.attempt, c.attempt_id, c.fence, c.digests, c.event_time,
      c.claimed_at, c.granted_at, c.lease_until, c.hold_until, c.expires_at, c.ended_at, c.hold,
      c.attempts_max, c.redelivery_window, c.retention, c.hold_max, c.result_bytes_max, c.history, c.outcome,
      c.omitted, c.content_type, c.metadata, c.result_sum, c.aside_bytes
    FROM claims AS c
    WHERE c.shard = $1::INT2 AND c.tenant_id = $2::INT8
      AND c.consumer = $5::TEXT AND c.event_id >= $14::TEXT AND c.event_id <= $6::TEXT
      AND c.attempt >= $10::INT8 AND c.claimed_at <= $11::TIMESTAMPTZ AND (c.expires_at > $12::TIMESTAMPTZ OR c.state IN (1, 3))
      AND CASE WHEN c.state = 1 AND c.hold AND c.lease_until <= $8::TIMESTAMPTZ THEN 3 ELSE c.state END = ANY ($9::INT2[])
      AND c.outcome = ANY ($13::INT2[])
    ORDER BY c.event_id
    LIMIT $7::INT8
  )
) AS l
ORDER BY l.consumer, l.event_id
LIMIT $7::INT8
