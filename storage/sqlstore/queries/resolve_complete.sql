-- An operator completes an unfinished, unexpired claim that is in the expected state. An expired
-- lease under HOLD counts as in doubt even before the lease monitor stores that state.
UPDATE claim_records AS c
SET
  version = c.version + 1, state = 4, ended_at = t.dated, lease_tenant = NULL, ends_in_doubt = false,
  expires_at = greatest(c.expires_at, CASE WHEN t.dated > t.at THEN t.dated + c.retention END, greatest(t.dated, c.lease_until) + c.redelivery_window),
  outcome = i.outcome, result_info = i.result_info, result = i.result, history = i.history, progress = NULL
FROM
  (SELECT greatest($1::TIMESTAMPTZ, CASE WHEN now() NOT BETWEEN $2::TIMESTAMPTZ - INTERVAL '1 hour' AND $2::TIMESTAMPTZ + INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS at,
          coalesce($1::TIMESTAMPTZ, CASE WHEN now() < $2::TIMESTAMPTZ - INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS dated) AS t,
  unnest($3::INT2[], $4::INT2[], $5::BYTEA[], $6::INT8[], $7::INT8[], $8::INT2[], $9::BYTEA[], $10::BYTEA[], $11::INT2[], $12::BYTEA[])
    AS i (n, shard, key, fence, version, outcome, result_info, result, expected, history)
WHERE c.shard = i.shard AND c.key = i.key
  AND c.fence = i.fence AND c.version = i.version
  AND CASE
    WHEN c.state = 3 OR (c.state = 1 AND c.lease_until <= t.at AND c.hold) THEN i.expected = 3
    WHEN c.state = 1 THEN i.expected = 1 AND (c.lease_until > t.at OR c.expires_at > t.at OR c.ends_in_doubt)
    ELSE c.state = 2 AND i.expected = 2 AND (c.expires_at > t.at OR c.ends_in_doubt)
    END
RETURNING i.n
