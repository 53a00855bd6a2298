-- The settings that decide how a round reads. Both can change while a relay runs.
SELECT current_setting('transaction_isolation') <> 'read committed',
  coalesce(current_setting('synchronous_standby_names', true), '') <> ''
