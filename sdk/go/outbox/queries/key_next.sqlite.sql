-- Allocates a key's next position. Positions never decrease, even if a sweep deleted the key.
INSERT INTO warifu_outbox_keys AS old (order_key, seq)
VALUES ($1, outbox_now())
ON CONFLICT (order_key) DO UPDATE
  SET seq = CASE WHEN excluded.seq > old.seq THEN excluded.seq ELSE old.seq + 1 END
RETURNING seq
