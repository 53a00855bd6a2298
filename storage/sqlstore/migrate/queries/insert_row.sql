-- Creates the single row, which later statements update by compare-and-set.
INSERT INTO warifu_schema (id, version, statement, lease_owner, lease_fence, lease_until)
VALUES (1, 0, 0, '', 0, now())
ON CONFLICT (id) DO NOTHING;
