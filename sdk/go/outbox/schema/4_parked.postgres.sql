-- Lists parked events.
CREATE INDEX IF NOT EXISTS warifu_outbox_parked ON warifu_outbox (id) WHERE state = 2
