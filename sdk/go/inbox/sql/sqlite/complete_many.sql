-- As complete.sql, for several records whose outcome is still ?3. ?2 holds the bodies, and each row of ?4 ends
-- with the start and the length of its own.
UPDATE warifu_inbox SET
  outcome = json_extract(c.value, '$[0]'), omitted = json_extract(c.value, '$[1]'),
  content_type = json_extract(c.value, '$[2]'), metadata = json_extract(c.value, '$[3]'),
  body = CASE WHEN json_extract(c.value, '$[5]') <> '0' THEN substr(?2, json_extract(c.value, '$[4]'), json_extract(c.value, '$[5]')) END
FROM json_each(?4) AS c
WHERE key_hash = substr(?1, 32 * c.key + 1, 32) AND outcome = ?3
