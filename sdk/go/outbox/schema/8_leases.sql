-- Records which relay holds each slot. Leases are separate from keys so that a relay
-- never waits for a writer.
CREATE TABLE IF NOT EXISTS warifu_outbox_leases (
  slot INT2 NOT NULL PRIMARY KEY,
  token TEXT NOT NULL,
  leased_until INT8 NOT NULL
)
