-- The first change creates the row that writers lock, because migrations insert no rows.
INSERT INTO registry_meta (id, revision, at)
VALUES (1, 0, TIMESTAMPTZ '1970-01-01 00:00:00+00')
ON CONFLICT (id) DO NOTHING
