-- Finds the next events in a slot for a relay to publish.
CREATE INDEX IF NOT EXISTS warifu_outbox_waiting ON warifu_outbox (slot, seq) WHERE state = 0
