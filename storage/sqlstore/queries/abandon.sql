-- Releases an unfinished claim by its attempt ID alone. The attempt does not count towards the cap.
-- Adding 4 to takeover marks it as abandoned: see codec.Takeover.
UPDATE claims AS c
SET
  version = c.version + 1, state = 2, ended_at = t.dated, takeover = c.takeover + 4,
  attempts_max = CASE WHEN c.attempts_max BETWEEN 1 AND 4294967294 THEN c.attempts_max + 1 ELSE c.attempts_max END,
  expires_at = greatest(c.expires_at, CASE WHEN t.dated > t.at THEN t.dated + c.retention END, greatest(t.dated, c.lease_until) + c.redelivery_window)
FROM
  (SELECT greatest($1::TIMESTAMPTZ, CASE WHEN now() NOT BETWEEN $2::TIMESTAMPTZ - INTERVAL '1 hour' AND $2::TIMESTAMPTZ + INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS at,
          coalesce($1::TIMESTAMPTZ, CASE WHEN now() < $2::TIMESTAMPTZ - INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS dated) AS t,
  unnest(
    $3::INT2[], $4::INT2[], $5::INT8[], $6::TEXT[], $7::TEXT[],
    $8::UUID[]
  ) AS i (
    n, shard, tenant_id, consumer, event_id,
    attempt_id
  )
WHERE c.shard = i.shard AND c.tenant_id = i.tenant_id AND c.consumer = i.consumer AND c.event_id = i.event_id
  AND c.attempt_id = i.attempt_id AND c.state IN (1, 3)
RETURNING i.n
