-- Discards a parked event, which unblocks its key.
UPDATE warifu_outbox SET state = 3, changed_at = outbox_now() WHERE id = $1::TEXT AND state = 2
