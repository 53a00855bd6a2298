-- One row holds the schema version and the migration lease. lease_fence increases with each
-- holder, which distinguishes holders with the same name.
CREATE TABLE IF NOT EXISTS warifu_schema (
  id          INT2        NOT NULL PRIMARY KEY CHECK (id = 1),
  version     INT8        NOT NULL,
  statement   INT8        NOT NULL,
  lease_owner TEXT        NOT NULL,
  lease_fence INT8        NOT NULL,
  lease_until TIMESTAMPTZ NOT NULL
);
