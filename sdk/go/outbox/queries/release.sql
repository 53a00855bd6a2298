-- Releases the slots after a batch. The time only orders them for the next lease. A slot
-- without a token is free, even if the clock is set back.
UPDATE warifu_outbox_leases SET token = '', leased_until = outbox_now() WHERE token = $1::TEXT
