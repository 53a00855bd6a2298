-- As has_index.sql.
SELECT count(*) > 0 FROM pragma_index_info($1)
