-- Inserts first claims, in key order, so that batches cannot deadlock. The primary key lets exactly
-- one concurrent caller succeed. Returns a row for each key that it did not insert, or else one row
-- without a position. A key committed after this statement started looks absent, and the caller
-- retries. Unnesting the arrays side by side keeps their order, and copies none into a table.
-- The keys that were not inserted are found by grouping. An anti-join could compare every pair of
-- keys: NOT IN on CockroachDB, and NOT EXISTS on PostgreSQL, where the store turns hash joins off.
WITH
  t AS MATERIALIZED (
    SELECT h.at, h.dated, (extract(epoch FROM h.at) * 1000000)::INT8 AS fence
    FROM
      (SELECT greatest($1::TIMESTAMPTZ, CASE WHEN now() NOT BETWEEN $2::TIMESTAMPTZ - INTERVAL '1 hour' AND $2::TIMESTAMPTZ + INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS at,
              coalesce($1::TIMESTAMPTZ, CASE WHEN now() < $2::TIMESTAMPTZ - INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS dated) AS h
  ),
  inserted AS (
    INSERT INTO claim_records (
      shard, key, expiry_shard, version, state, lease_tenant, ends_in_doubt, attempt_id, fence, digests, history, event_time,
      claimed_at, lease_until, hold_until, expires_at, ended_at,
      hold, attempts_max, redelivery_window, retention, hold_max, result_bytes_max, outcome, result_info, result
    )
    SELECT
      i.shard, i.key, coalesce($22::INT2, i.shard), 1, CASE WHEN i.outcome IS NULL THEN 1 ELSE 4 END, CASE WHEN i.outcome IS NULL THEN i.tenant_id END,
      i.outcome IS NULL AND (i.hold OR coalesce(i.attempts_max = 1, false)), i.attempt_id, t.fence, i.digests, i.history, i.event_time,
      nullif(t.dated, CASE WHEN i.outcome IS NOT NULL AND t.fence < 9007199254740992 THEN TIMESTAMPTZ '1970-01-01 00:00:00+00' + t.fence * INTERVAL '1 microsecond' END),
      t.dated + i.lease, CASE WHEN i.outcome IS NULL OR i.lease > i.hold_max THEN t.dated + greatest(i.hold_max, i.lease) END,
      t.dated + greatest(i.retention, i.lease + i.redelivery_window), CASE WHEN i.outcome IS NOT NULL THEN t.dated END,
      i.hold, i.attempts_max, CASE WHEN i.outcome IS NULL OR i.redelivery_window <> INTERVAL '24 hours' THEN i.redelivery_window END,
      CASE WHEN i.outcome IS NULL OR i.retention <> 2 * i.redelivery_window THEN i.retention END,
      CASE WHEN i.outcome IS NULL OR i.hold_max <> INTERVAL '24 hours' THEN i.hold_max END, i.result_bytes_max, i.outcome, i.result_info, i.result
    FROM
      t
      CROSS JOIN (
        SELECT
          unnest($4::INT2[]) AS shard, unnest($5::BYTEA[]) AS key, unnest($6::INT8[]) AS tenant_id, unnest($7::UUID[]) AS attempt_id,
          unnest($8::BYTEA[]) AS digests, unnest($9::TIMESTAMPTZ[]) AS event_time, unnest($10::TIMESTAMPTZ[]) AS insert_before, unnest($11::INTERVAL[]) AS lease,
          unnest($12::BOOL[]) AS hold, unnest($13::INT8[]) AS attempts_max, unnest($14::INTERVAL[]) AS redelivery_window, unnest($15::INTERVAL[]) AS retention,
          unnest($16::INTERVAL[]) AS hold_max, unnest($17::INT8[]) AS result_bytes_max, unnest($18::BYTEA[]) AS history, unnest($19::INT2[]) AS outcome,
          unnest($20::BYTEA[]) AS result_info, unnest($21::BYTEA[]) AS result
      ) AS i
    WHERE i.insert_before IS NULL OR t.at < i.insert_before
    ON CONFLICT (shard, key) DO NOTHING
    RETURNING shard, key
  ),
  i AS (
    SELECT max(a.n) AS n, a.shard, a.key
    FROM (
      SELECT unnest($3::INT2[]) AS n, unnest($4::INT2[]) AS shard, unnest($5::BYTEA[]) AS key
      UNION ALL
      SELECT NULL::INT2, d.shard, d.key FROM inserted AS d
    ) AS a
    WHERE (SELECT count(*) FROM inserted) < array_length($3::INT2[], 1)
    GROUP BY a.shard, a.key
    HAVING count(*) = 1
  )
SELECT
  t.fence, i.n, now(),
  c.state, c.version, c.takeover, c.attempt, c.attempt_id, c.fence, c.digests, c.event_time,
  c.claimed_at, c.granted_at, c.lease_until, c.hold_until, c.expires_at, c.ended_at,
  c.hold, c.attempts_max, c.redelivery_window, c.retention, c.hold_max, c.result_bytes_max, c.history, c.progress, c.step_state, c.steps, c.spilled,
  c.outcome, c.result_info, c.result
FROM
  t
  LEFT JOIN i ON true
  LEFT JOIN claim_records AS c ON c.shard = i.shard AND c.key = i.key
