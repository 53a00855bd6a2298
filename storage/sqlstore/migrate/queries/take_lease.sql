-- Compares the fence that was read, so that only one contender wins and a delayed duplicate does
-- nothing.
UPDATE warifu_schema
SET lease_owner = $1::TEXT, lease_fence = $2::INT8 + 1, lease_until = now() + $3::INTERVAL
WHERE id = 1 AND lease_fence = $2::INT8 AND (lease_owner = '' OR lease_until <= now());
