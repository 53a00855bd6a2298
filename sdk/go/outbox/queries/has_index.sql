-- A failed CREATE INDEX CONCURRENTLY leaves an invalid index.
SELECT count(*) > 0 FROM pg_catalog.pg_index AS i WHERE i.indexrelid = to_regclass($1::TEXT) AND i.indisvalid
