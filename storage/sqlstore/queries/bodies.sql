-- Reads out-of-line bodies. A separate read keeps a batch's response small enough for the database
-- to buffer until the commit. Matching the fence excludes other grants' bodies. A range of negative
-- fences selects the parts of step results.
SELECT i.n, r.fence, r.body
FROM
  unnest($1::INT2[], $2::INT2[], $3::BYTEA[], $4::INT8[], $5::INT8[]) AS i (n, shard, key, low, high)
  JOIN claim_bodies AS r ON r.shard = i.shard AND r.key = i.key AND r.fence >= i.low AND r.fence <= i.high
