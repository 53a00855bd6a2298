-- Keeps the fence, which the next holder increments.
UPDATE warifu_schema
SET lease_owner = '', lease_until = now()
WHERE id = 1 AND lease_owner = $1::TEXT AND lease_fence = $2::INT8;
