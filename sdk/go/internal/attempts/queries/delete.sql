-- Deletes the side row of a completed event.
DELETE FROM warifu_inbox WHERE key_hash = $1::BYTEA
