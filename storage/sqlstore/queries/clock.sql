-- Reads the database's clock, from which store time is derived.
SELECT now()
