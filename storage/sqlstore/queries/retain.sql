-- Applies a new window and retention to an unexpired record. The expiry shifts by the change in
-- retention, but stays at least one window from now, and never moves back for a tombstone. IS TRUE
-- keeps the plan on the primary key while the table is empty.
UPDATE claims AS c
SET
  version = c.version + 1, redelivery_window = i.redelivery_window, retention = i.retention,
  expires_at = greatest(
    c.expires_at - c.retention + i.retention, CASE WHEN c.state = 5 THEN c.expires_at ELSE t.at END,
    greatest(t.at, c.lease_until) + i.redelivery_window
  )
FROM
  (SELECT greatest($1::TIMESTAMPTZ, CASE WHEN now() NOT BETWEEN $2::TIMESTAMPTZ - INTERVAL '1 hour' AND $2::TIMESTAMPTZ + INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS at) AS t,
  unnest(
    $3::INT2[], $4::INT2[], $5::INT8[], $6::TEXT[], $7::TEXT[],
    $8::INT8[], $9::INT8[], $10::INTERVAL[], $11::INTERVAL[]
  ) AS i (
    n, shard, tenant_id, consumer, event_id,
    fence, version, redelivery_window, retention
  )
WHERE c.shard = i.shard AND c.tenant_id = i.tenant_id AND c.consumer = i.consumer AND c.event_id = i.event_id
  AND c.fence = i.fence AND c.version = i.version AND (c.redelivery_window <> i.redelivery_window OR c.retention <> i.retention)
  AND (c.expires_at > t.at OR c.state = 3 OR c.state = 1 AND (c.hold OR c.attempts_max BETWEEN 1 AND c.attempt)) IS TRUE
RETURNING i.n
