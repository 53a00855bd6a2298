/** Reads the existing record. An expired record still applies until a sweep deletes it. */
export const get = `\
SELECT digests, outcome::TEXT AS outcome, omitted::TEXT AS omitted, content_type, metadata, body,
  floor(extract(epoch FROM recorded_at) * 1000)::INT8::TEXT AS recorded_ms,
  (coalesce(current_setting('synchronous_standby_names', true), '') <> '')::TEXT AS synchronous
FROM warifu_inbox WHERE key_hash = $1::BYTEA`;
