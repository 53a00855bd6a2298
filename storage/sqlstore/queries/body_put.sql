-- Stores an out-of-line body, only if its record has just been completed with the same checksum. A
-- record that was completed earlier already has its body, or is being forgotten concurrently.
INSERT INTO claim_results (shard, tenant_id, consumer, event_id, fence, body)
SELECT c.shard, c.tenant_id, c.consumer, c.event_id, c.fence, i.body
FROM
  unnest($3::INT2[], $4::INT2[], $5::INT8[], $6::TEXT[], $7::TEXT[], $8::BYTEA[], $9::BYTEA[])
    AS i (n, shard, tenant_id, consumer, event_id, result_sum, body)
  CROSS JOIN (SELECT coalesce($1::TIMESTAMPTZ, CASE WHEN now() < $2::TIMESTAMPTZ - INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS dated) AS t
  JOIN claims AS c ON c.shard = i.shard AND c.tenant_id = i.tenant_id AND c.consumer = i.consumer AND c.event_id = i.event_id
WHERE c.state = 4 AND c.aside_bytes > 0 AND c.result_sum = i.result_sum AND c.ended_at = t.dated
ORDER BY i.n
ON CONFLICT (shard, tenant_id, consumer, event_id, fence) DO NOTHING
