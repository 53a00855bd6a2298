-- Writes locked side rows.
UPDATE warifu_inbox SET metadata = json_extract(e.value, '$[0]'), content_type = json_extract(e.value, '$[1]')
FROM json_each(?2) AS e WHERE key_hash = substr(?1, 32 * e.key + 1, 32)
