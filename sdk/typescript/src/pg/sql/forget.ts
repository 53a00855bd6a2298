/** Removes the new record of an event that is too old, and leaves the caller's transaction usable. */
export const forget = `\
DELETE FROM warifu_inbox WHERE key_hash = $1::BYTEA AND outcome = 0`;
