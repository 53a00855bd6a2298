-- Records as the source holds them. This is an INSERT like the driver's others,
-- because COPY within a restartable transaction is untested on CockroachDB.
INSERT INTO claim_records (
  shard, key, expiry_shard, lease_tenant, ends_in_doubt,
  version, state, takeover, attempt, attempt_id, fence, digests, event_time,
  claimed_at, granted_at, lease_until, hold_until, expires_at, ended_at,
  hold, attempts_max, redelivery_window, retention, hold_max, result_bytes_max, history,
  outcome, result_info, result, progress, step_state, steps
)
SELECT
  i.shard, i.key, i.expiry_shard, i.lease_tenant, i.ends_in_doubt,
  i.version, i.state, i.takeover, i.attempt, i.attempt_id, i.fence, i.digests, i.event_time,
  i.claimed_at, i.granted_at, i.lease_until, i.hold_until, i.expires_at, i.ended_at,
  i.hold, i.attempts_max, i.redelivery_window, i.retention, i.hold_max, i.result_bytes_max, i.history,
  i.outcome, i.result_info, i.result, i.progress, i.step_state, i.steps
FROM
  unnest(
    $1::INT2[], $2::BYTEA[], $3::INT2[], $4::INT8[], $5::BOOL[],
    $6::INT8[], $7::INT2[], $8::INT2[], $9::INT8[], $10::UUID[], $11::INT8[], $12::BYTEA[], $13::TIMESTAMPTZ[],
    $14::TIMESTAMPTZ[], $15::TIMESTAMPTZ[], $16::TIMESTAMPTZ[], $17::TIMESTAMPTZ[], $18::TIMESTAMPTZ[], $19::TIMESTAMPTZ[],
    $20::BOOL[], $21::INT8[], $22::INTERVAL[], $23::INTERVAL[], $24::INTERVAL[], $25::INT8[], $26::BYTEA[],
    $27::INT2[], $28::BYTEA[], $29::BYTEA[], $30::BYTEA[], $31::INT2[], $32::BYTEA[]
  ) AS i (
    shard, key, expiry_shard, lease_tenant, ends_in_doubt,
    version, state, takeover, attempt, attempt_id, fence, digests, event_time,
    claimed_at, granted_at, lease_until, hold_until, expires_at, ended_at,
    hold, attempts_max, redelivery_window, retention, hold_max, result_bytes_max, history,
    outcome, result_info, result, progress, step_state, steps
  )
