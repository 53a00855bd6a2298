-- Reports whether the database is read-only.
SELECT current_setting('transaction_read_only')
