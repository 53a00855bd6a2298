/**
 * A row lock writes WAL, so the commit waits until the synchronous standby has the record.
 * This lock mode conflicts only with deletion.
 */
export const lock = `\
SELECT 1 FROM warifu_inbox WHERE key_hash = $1::BYTEA FOR KEY SHARE`;
