-- Releases an unfinished claim by its attempt ID alone. The attempt does not count towards the cap.
-- Adding 4 to takeover marks it as abandoned: see codec.Takeover. With an open step, it only ends the lease.
UPDATE claim_records AS c
SET
  version = c.version + 1, ends_in_doubt = c.step_state IS NOT NULL,
  state = CASE WHEN c.step_state >= 2 THEN c.state ELSE 2 END, ended_at = CASE WHEN c.step_state >= 2 THEN c.ended_at ELSE t.dated END,
  lease_tenant = CASE WHEN c.step_state >= 2 THEN c.lease_tenant END, lease_until = CASE WHEN c.step_state >= 2 THEN least(c.lease_until, t.at) ELSE c.lease_until END,
  takeover = CASE WHEN c.step_state >= 2 THEN c.takeover ELSE coalesce(c.takeover, 0) + 4 END,
  attempts_max = CASE WHEN c.attempts_max < 4294967295 AND coalesce(c.step_state, 0) < 2 THEN c.attempts_max + 1 ELSE c.attempts_max END,
  expires_at = greatest(c.expires_at, CASE WHEN t.dated > t.at THEN t.dated + c.retention END, greatest(t.dated, c.lease_until) + c.redelivery_window)
FROM
  (SELECT greatest($1::TIMESTAMPTZ, CASE WHEN now() NOT BETWEEN $2::TIMESTAMPTZ - INTERVAL '1 hour' AND $2::TIMESTAMPTZ + INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS at,
          coalesce($1::TIMESTAMPTZ, CASE WHEN now() < $2::TIMESTAMPTZ - INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS dated) AS t,
  unnest($3::INT2[], $4::INT2[], $5::BYTEA[], $6::UUID[]) AS i (n, shard, key, attempt_id)
WHERE c.shard = i.shard AND c.key = i.key
  AND c.attempt_id = i.attempt_id AND c.state IN (1, 3)
  AND (coalesce(c.step_state, 0) < 2 OR (c.state = 1 AND c.lease_until > t.at))
RETURNING i.n
