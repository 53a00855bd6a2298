-- One row per processed event. key_hash is a hash of tenant, consumer and event_id.
-- Times are milliseconds since the Unix epoch.
CREATE TABLE IF NOT EXISTS warifu_inbox (
  key_hash     BLOB    NOT NULL PRIMARY KEY,
  tenant       TEXT    NOT NULL,
  consumer     TEXT    NOT NULL,
  event_id     TEXT    NOT NULL,
  digests      TEXT    NOT NULL,
  outcome      INTEGER NOT NULL CHECK (outcome BETWEEN 0 AND 2),
  omitted      INTEGER NOT NULL,
  content_type TEXT    NOT NULL,
  metadata     TEXT    NOT NULL,
  body         BLOB,
  recorded_at  INTEGER NOT NULL,
  expires_at   INTEGER NOT NULL
)
