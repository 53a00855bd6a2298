/** Adds to an attempt count, which is kept in `metadata`. The row has an outcome so that the sweep deletes it. */
export const countAdd = `\
INSERT INTO warifu_inbox AS i (
  key_hash, tenant, consumer, event_id, digests,
  outcome, omitted, content_type, metadata, recorded_at, expires_at)
VALUES (
  $1::BYTEA, $2::TEXT, $3::TEXT, $4::TEXT, '{}',
  2, 0, '', $5::TEXT, now(), now() + $6::INT8 * INTERVAL '1 microsecond')
ON CONFLICT (key_hash) DO UPDATE SET
  metadata = (i.metadata::INT8 + excluded.metadata::INT8)::TEXT, expires_at = excluded.expires_at
RETURNING metadata`;

export const countDelete = `\
DELETE FROM warifu_inbox WHERE key_hash = $1::BYTEA`;
