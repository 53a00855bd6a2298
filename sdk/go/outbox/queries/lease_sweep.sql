-- The sweep lease is never released, so only one relay sweeps in each interval.
UPDATE warifu_outbox_leases
SET leased_until = outbox_now() + $1::INT8
WHERE slot = 64 AND leased_until <= outbox_now()
