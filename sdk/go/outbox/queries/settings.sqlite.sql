-- As settings.sql; SQLite has neither isolation levels nor standbys.
SELECT false, false, false, count(*) FROM warifu_outbox_leases
