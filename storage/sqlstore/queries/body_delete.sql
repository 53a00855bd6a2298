-- Deletes the out-of-line bodies that their record no longer refers to.
DELETE FROM claim_bodies AS r
USING unnest($1::INT2[], $2::BYTEA[]) AS i (shard, key)
WHERE r.shard = i.shard AND r.key = i.key
  AND NOT EXISTS (
    SELECT 1 FROM claim_records AS c
    WHERE c.shard = r.shard AND c.key = r.key
      AND ((c.fence = r.fence AND c.state = 4 AND c.result IS NULL) OR (r.fence < 0 AND c.state IN (1, 2, 3) AND c.spilled IS NOT NULL))
  )
