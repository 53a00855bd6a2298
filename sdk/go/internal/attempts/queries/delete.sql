-- Deletes the side rows of completed events.
DELETE FROM warifu_inbox WHERE key_hash = ANY ($1::BYTEA[])
