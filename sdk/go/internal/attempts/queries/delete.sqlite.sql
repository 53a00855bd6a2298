-- Deletes a counter that has reached zero.
DELETE FROM warifu_inbox WHERE key_hash = ?1
