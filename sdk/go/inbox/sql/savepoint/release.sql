-- Keeps savepoints from accumulating in a transaction with many events.
RELEASE SAVEPOINT warifu_inbox_event
