-- The settings that a relay reads in each round, because they can change while it runs.
SELECT current_setting('transaction_isolation') <> 'read committed',
  coalesce(current_setting('synchronous_standby_names', true), '') <> '',
  current_setting('crdb_version', true) IS NULL,
  (SELECT count(*) FROM warifu_outbox_leases)
