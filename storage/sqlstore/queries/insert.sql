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
    INSERT INTO claims (
      shard, tenant_id, consumer, event_id, version, state, takeover, attempt, attempt_id, fence, digests, event_time,
      claimed_at, granted_at, lease_until, hold_until, expires_at, expiry_shard, ended_at,
      hold, attempts_max, redelivery_window, retention, hold_max, result_bytes_max,
      outcome, omitted, content_type, metadata, result_sum, result, aside_bytes, history
    )
    SELECT
      i.shard, i.tenant_id, i.consumer, i.event_id, 1, CASE WHEN i.outcome = 0 THEN 1 ELSE 4 END, 0, 1, i.attempt_id,
      t.fence, i.digests, i.event_time,
      t.dated, t.dated, t.dated + i.lease, t.dated + greatest(i.hold_max, i.lease),
      greatest(t.dated + i.retention, t.dated + i.lease + i.redelivery_window), i.shard, CASE WHEN i.outcome = 0 THEN NULL ELSE t.dated END,
      i.hold, i.attempts_max, i.redelivery_window, i.retention, i.hold_max, i.result_bytes_max,
      i.outcome, i.omitted, i.content_type, i.metadata, i.result_sum, i.result, i.aside_bytes, i.history
    FROM
      t
      CROSS JOIN (
        SELECT
          unnest($3::INT2[]) AS n, unnest($4::INT2[]) AS shard, unnest($5::INT8[]) AS tenant_id, unnest($6::TEXT[]) AS consumer,
          unnest($7::TEXT[]) AS event_id, unnest($8::UUID[]) AS attempt_id, unnest($9::BYTEA[]) AS digests, unnest($10::TIMESTAMPTZ[]) AS event_time,
          unnest($11::TIMESTAMPTZ[]) AS insert_before, unnest($12::INTERVAL[]) AS lease, unnest($13::BOOL[]) AS hold, unnest($14::INT8[]) AS attempts_max,
          unnest($15::INTERVAL[]) AS redelivery_window, unnest($16::INTERVAL[]) AS retention, unnest($17::INTERVAL[]) AS hold_max, unnest($18::INT8[]) AS result_bytes_max,
          unnest($19::INT2[]) AS outcome, unnest($20::INT2[]) AS omitted, unnest($21::TEXT[]) AS content_type, unnest($22::BYTEA[]) AS metadata,
          unnest($23::BYTEA[]) AS result_sum, unnest($24::BYTEA[]) AS result, unnest($25::INT8[]) AS aside_bytes, unnest($26::BYTEA[]) AS history
      ) AS i
    WHERE i.insert_before IS NULL OR t.at < i.insert_before
    ON CONFLICT (shard, tenant_id, consumer, event_id) DO NOTHING
    RETURNING shard, tenant_id, consumer, event_id
  ),
  i AS (
    SELECT max(a.n) AS n, a.shard, a.tenant_id, a.consumer, a.event_id
    FROM (
      SELECT unnest($3::INT2[]) AS n, unnest($4::INT2[]) AS shard, unnest($5::INT8[]) AS tenant_id, unnest($6::TEXT[]) AS consumer, unnest($7::TEXT[]) AS event_id
      UNION ALL
      SELECT NULL::INT2, d.shard, d.tenant_id, d.consumer, d.event_id FROM inserted AS d
    ) AS a
    WHERE (SELECT count(*) FROM inserted) < array_length($3::INT2[], 1)
    GROUP BY a.shard, a.tenant_id, a.consumer, a.event_id
    HAVING count(*) = 1
  )
SELECT
  t.fence, i.n, now(),
  c.version, c.state, c.takeover, c.attempt, c.attempt_id, c.fence, c.digests, c.event_time,
  c.claimed_at, c.granted_at, c.lease_until, c.hold_until, c.expires_at, c.ended_at,
  c.hold, c.attempts_max, c.redelivery_window, c.retention, c.hold_max, c.result_bytes_max, c.history,
  c.outcome, c.omitted, c.content_type, c.metadata, c.result_sum, c.result, c.aside_bytes
FROM
  t
  LEFT JOIN i ON true
  LEFT JOIN claims AS c ON c.shard = i.shard AND c.tenant_id = i.tenant_id AND c.consumer = i.consumer AND c.event_id = i.event_id
