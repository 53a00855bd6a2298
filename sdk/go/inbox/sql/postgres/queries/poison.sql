-- Fails on purpose. That aborts the transaction, so a later COMMIT rolls back both the
-- record and the failed handler's writes.
SELECT CAST('the handler of an event failed: roll this transaction back' AS INT8)
