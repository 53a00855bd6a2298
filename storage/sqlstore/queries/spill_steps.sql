-- Moves step results out of their records, or each later save would write them again.
WITH moved AS (
  INSERT INTO claim_bodies (shard, key, fence, body)
  SELECT c.shard, c.key, -coalesce(c.spilled, 0) - octet_length(c.result), c.result
  FROM
    unnest($1::INT2[], $2::BYTEA[]) AS i (shard, key)
    JOIN claim_records AS c ON c.shard = i.shard AND c.key = i.key
  WHERE c.state IN (1, 2, 3) AND c.result IS NOT NULL
  FOR UPDATE OF c
  RETURNING shard, key, fence
)
UPDATE claim_records AS c
SET result = NULL, spilled = -i.fence
FROM moved AS i
WHERE c.shard = i.shard AND c.key = i.key
