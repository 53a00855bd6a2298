-- Records the last use of API keys, coarsely, so that a busy key does not create a hot row. It
-- stores no future times and ignores unknown keys.
INSERT INTO registry_seen AS s (key_id, seen_at)
SELECT i.key_id, least(i.seen_at, t.at)
FROM
  (SELECT greatest($1::TIMESTAMPTZ, CASE WHEN now() NOT BETWEEN $2::TIMESTAMPTZ - INTERVAL '1 hour' AND $2::TIMESTAMPTZ + INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS at) AS t
  CROSS JOIN unnest($3::TEXT[], $4::TIMESTAMPTZ[]) AS i (key_id, seen_at)
  INNER JOIN registry_rows AS r ON r.kind = 3 AND r.name = i.key_id AND NOT r.deleted
ORDER BY i.key_id
ON CONFLICT (key_id) DO UPDATE SET seen_at = excluded.seen_at
WHERE excluded.seen_at >= s.seen_at + INTERVAL '1 minute'
