-- The database's time, which here is the machine's.
SELECT CAST((julianday('now') - 2440587.5) * 86400000 AS INTEGER)
