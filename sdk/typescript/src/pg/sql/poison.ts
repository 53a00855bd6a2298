/** Fails on purpose. That aborts the transaction, so a later COMMIT rolls back the record and the handler's writes. */
export const poison = `\
SELECT CAST('the handler of an event failed: roll this transaction back' AS INT8)`;
