-- Records as the source holds them. COPY takes less CPU than an INSERT from arrays.
COPY claim_records (
  shard, key, expiry_shard, lease_tenant, ends_in_doubt,
  version, state, takeover, attempt, attempt_id, fence, digests, event_time,
  claimed_at, granted_at, lease_until, hold_until, expires_at, ended_at,
  hold, attempts_max, redelivery_window, retention, hold_max, result_bytes_max, history,
  outcome, result_info, result, progress, step_state, steps
) FROM STDIN (FORMAT binary)
