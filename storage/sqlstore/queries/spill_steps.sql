-- Moves step results out of their records, or each later save would write them again. A record must
-- still have the results that were read.
WITH seen AS MATERIALIZED (
  SELECT c.shard, c.key, c.result
  FROM
    unnest($1::INT2[], $2::BYTEA[]) AS i (shard, key)
    JOIN claim_records AS c ON c.shard = i.shard AND c.key = i.key
), moved AS (
  UPDATE claim_records AS c
  SET result = NULL, spilled = coalesce(c.spilled, 0) + octet_length(c.result)
  FROM seen AS i
  WHERE c.shard = i.shard AND c.key = i.key AND c.state IN (1, 2, 3) AND c.result = i.result
  RETURNING c.shard, c.key, c.spilled, i.result
)
INSERT INTO claim_bodies (shard, key, fence, body)
SELECT m.shard, m.key, -m.spilled, m.result FROM moved AS m
