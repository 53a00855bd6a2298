-- The optimistic insert for a uniform batch. It returns only the number of inserted rows. Unnesting the
-- arrays side by side keeps their key order without an intermediate table. Omitting ON CONFLICT
-- would be faster, but each duplicate would then write its event ID to PostgreSQL's error log.
-- The time arrays are empty if no event has a time. alias.go explains the lock.
-- only: the gain was measured on PostgreSQL alone.
WITH
  t AS MATERIALIZED (
    SELECT
      $3::INT8 AS tenant_id, $4::TEXT AS consumer, h.at, h.dated, (extract(epoch FROM h.at) * 1000000)::INT8 AS fence,
      h.dated + $5::INTERVAL AS lease_until, h.dated + greatest($8::INTERVAL, $5::INTERVAL) AS hold_until,
      greatest(h.dated + $7::INTERVAL, h.dated + $5::INTERVAL + $6::INTERVAL) AS expires_at,
      pg_advisory_xact_lock_shared($19::INT8) AS name_lock
    FROM
      (SELECT greatest($1::TIMESTAMPTZ, CASE WHEN now() NOT BETWEEN $2::TIMESTAMPTZ - INTERVAL '1 hour' AND $2::TIMESTAMPTZ + INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS at,
              coalesce($1::TIMESTAMPTZ, CASE WHEN now() < $2::TIMESTAMPTZ - INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS dated) AS h
  ),
  inserted AS (
    INSERT INTO claims (
      shard, tenant_id, consumer, event_id, version, state, takeover, attempt, attempt_id, fence, digests, event_time,
      claimed_at, granted_at, lease_until, hold_until, expires_at, expiry_shard, ended_at,
      hold, attempts_max, redelivery_window, retention, hold_max, result_bytes_max,
      outcome, omitted, content_type, metadata, result_sum, result, aside_bytes, history
    )
    SELECT
      i.shard, t.tenant_id, t.consumer, i.event_id, 1, 1, 0, 1, i.attempt_id, t.fence, i.digests, i.event_time,
      t.dated, t.dated, t.lease_until, t.hold_until, t.expires_at, i.shard, NULL,
      $9::INT2 = 1, $10::INT8, $6::INTERVAL, $7::INTERVAL, $8::INTERVAL, $11::INT8,
      0, 0, '', NULL, NULL, NULL, 0, i.history
    FROM
      t
      CROSS JOIN (
        SELECT
          unnest($12::INT2[]) AS shard, unnest($13::TEXT[]) AS event_id, unnest($14::UUID[]) AS attempt_id, unnest($15::BYTEA[]) AS digests,
          unnest($16::TIMESTAMPTZ[]) AS event_time, unnest($17::TIMESTAMPTZ[]) AS insert_before, unnest($18::BYTEA[]) AS history
      ) AS i
    WHERE i.insert_before IS NULL OR t.at < i.insert_before
    ON CONFLICT (shard, tenant_id, consumer, event_id) DO NOTHING
    RETURNING 1
  )
SELECT (SELECT count(*) FROM inserted), t.fence, now() FROM t
