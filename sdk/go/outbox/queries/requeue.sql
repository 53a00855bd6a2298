-- Returns a parked event to its original position and resets its attempt count.
UPDATE warifu_outbox SET state = 0, attempts = 0, due_at = 0, changed_at = outbox_now() WHERE id = $1::TEXT AND state = 2
