-- Copies an API key's last use, even if it is ahead of this database's clock.
INSERT INTO registry_seen (key_id, seen_at) VALUES ($1::TEXT, $2::TIMESTAMPTZ)
