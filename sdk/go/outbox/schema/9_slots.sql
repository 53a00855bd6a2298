-- Creates 64 slots for events and one for the sweep lease.
INSERT INTO warifu_outbox_leases (slot, token, leased_until)
WITH RECURSIVE slots (slot) AS (SELECT 0 UNION ALL SELECT slot + 1 FROM slots WHERE slot < 64)
SELECT slot, '', 0 FROM slots WHERE true
ON CONFLICT (slot) DO NOTHING
