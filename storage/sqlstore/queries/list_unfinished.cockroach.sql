-- The first $6 records of a key range that are in the states $1, none of which is COMPLETED. It is
-- one statement, so that a record that changes its state is seen once. The index of leases is not
-- in key order, so up to $7 of them are read and sorted. Each row starts with their number, and
-- there is a row even if no record matches. $8 to $10 are the leaseGap for REGRANT, and $11 to $13
-- the one for HOLD.
WITH
  leases AS MATERIALIZED (
    (
      SELECT c.shard, c.key FROM claim_records@{FORCE_INDEX=claim_records_leased_idx,NO_FULL_SCAN} AS c
      WHERE 1 = ANY ($1::INT2[]) AND c.state = 1 AND c.lease_tenant = $2::INT8 AND c.hold AND c.lease_until > $3::TIMESTAMPTZ
      LIMIT $7::INT8
    )
    UNION ALL
    (
      SELECT c.shard, c.key FROM claim_records@{FORCE_INDEX=claim_records_leased_idx,NO_FULL_SCAN} AS c
      WHERE 1 = ANY ($1::INT2[]) AND c.state = 1 AND c.lease_tenant = $2::INT8 AND NOT c.hold
        AND (c.lease_until < $8::TIMESTAMPTZ OR c.lease_until >= $9::TIMESTAMPTZ OR c.lease_until = ANY ($10::TIMESTAMPTZ[]))
      LIMIT $7::INT8
    )
    UNION ALL
    (
      SELECT c.shard, c.key FROM claim_records@{FORCE_INDEX=claim_records_leased_idx,NO_FULL_SCAN} AS c
      WHERE 3 = ANY ($1::INT2[]) AND c.state = 1 AND c.lease_tenant = $2::INT8 AND c.hold AND c.lease_until <= $3::TIMESTAMPTZ
        AND (c.lease_until < $11::TIMESTAMPTZ OR c.lease_until >= $12::TIMESTAMPTZ OR c.lease_until = ANY ($13::TIMESTAMPTZ[]))
      LIMIT $7::INT8
    )
  ),
  i AS MATERIALIZED (
    (SELECT l.shard, l.key FROM leases AS l WHERE l.key >= $4::BYTEA AND l.key <= $5::BYTEA)
    UNION ALL
    (
      SELECT c.shard, c.key FROM claim_records@{FORCE_INDEX=claim_records_unfinished_idx,NO_FULL_SCAN} AS c
      WHERE 2 = ANY ($1::INT2[]) AND c.state = 2 AND c.key >= $4::BYTEA AND c.key <= $5::BYTEA
      ORDER BY c.key
      LIMIT $6::INT8
    )
    UNION ALL
    (
      SELECT c.shard, c.key FROM claim_records@{FORCE_INDEX=claim_records_unfinished_idx,NO_FULL_SCAN} AS c
      WHERE 3 = ANY ($1::INT2[]) AND c.state = 3 AND c.key >= $4::BYTEA AND c.key <= $5::BYTEA
      ORDER BY c.key
      LIMIT $6::INT8
    )
    UNION ALL
    (
      SELECT c.shard, c.key FROM claim_records@{FORCE_INDEX=claim_records_unfinished_idx,NO_FULL_SCAN} AS c
      WHERE 5 = ANY ($1::INT2[]) AND c.state = 5 AND c.key >= $4::BYTEA AND c.key <= $5::BYTEA
      ORDER BY c.key
      LIMIT $6::INT8
    )
    ORDER BY key
    LIMIT $6::INT8
  )
SELECT
  n.leases, c.key,
  c.state, c.version, c.takeover, c.attempt, c.attempt_id, c.fence, c.digests, c.event_time,
  c.claimed_at, c.granted_at, c.lease_until, c.hold_until, c.expires_at, c.ended_at,
  c.hold, c.attempts_max, c.redelivery_window, c.retention, c.hold_max, c.result_bytes_max, c.history, c.progress, c.step_state, c.steps, c.spilled,
  c.outcome, c.result_info, CASE WHEN octet_length(c.result) <= 1024 THEN c.result END
FROM
  (SELECT count(*) AS leases FROM leases) AS n
  LEFT JOIN i ON true
  LEFT JOIN claim_records AS c ON c.shard = i.shard AND c.key = i.key
