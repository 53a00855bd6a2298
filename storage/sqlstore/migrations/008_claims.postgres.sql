-- Claims by key. Package claimrow encodes shard, key, digests, result_info and result.
--
-- shard is a hash of the key, so that keys that grow, as sequences and time-ordered IDs do, are
-- written in sixteen places and not in one. Within a shard, a tenant's keys are in list order.
-- expiry_shard divides the work of sweeps and of the lease monitor: see Store.expiryShard.
--
-- A NULL takes no space, so it stands for a column's usual value:
--
--   granted_at        claimed_at
--   attempt           1
--   takeover          none
--   attempts_max      no cap
--   result_bytes_max  256 KiB
--
-- Only a completed or forgotten record may also omit these:
--
--   version            2
--   claimed_at         the fence, read as microseconds since 1970
--   hold_until         claimed_at + hold_max
--   hold_max           24 hours
--   redelivery_window  24 hours
--   retention          twice the redelivery window
--
-- lease_tenant is set only while the record is in progress. ends_in_doubt is claim.Record.EndsInDoubt.
-- progress is NULL unless an unfinished record has failed, crashed or been retried: see claim.Progress.
--
-- Until the record is finished, result has the results of its steps, except for the first spilled bytes, which are in claim_bodies.
-- step_state is NULL unless a step has had an effect:
--
--   1  no step is open
--   2  a step is open, and hold is true for that reason alone
--   3  a step is open under HOLD
--
-- A completion leaves spilled, step_state and hold as they are.
-- The widest types come first, because PostgreSQL pads each column to its alignment.
-- toast_tuple_target keeps each save of a record with many steps from compressing them.
CREATE TABLE IF NOT EXISTS claim_records (
  fence             INT8        NOT NULL,
  version           INT8,
  expires_at        TIMESTAMPTZ NOT NULL,
  lease_until       TIMESTAMPTZ NOT NULL,
  attempt_id        UUID        NOT NULL,
  ended_at          TIMESTAMPTZ,
  claimed_at        TIMESTAMPTZ,
  granted_at        TIMESTAMPTZ,
  hold_until        TIMESTAMPTZ,
  event_time        TIMESTAMPTZ,
  lease_tenant      INT8,
  attempt           INT8,
  attempts_max      INT8,
  result_bytes_max  INT8,
  spilled           INT8,
  redelivery_window INTERVAL,
  retention         INTERVAL,
  hold_max          INTERVAL,
  shard             INT2        NOT NULL,
  expiry_shard      INT2        NOT NULL,
  state             INT2        NOT NULL,
  takeover          INT2,
  outcome           INT2,
  step_state        INT2,
  hold              BOOL        NOT NULL,
  ends_in_doubt     BOOL        NOT NULL,
  key               BYTEA       NOT NULL,
  digests           BYTEA,
  history           BYTEA,
  result_info       BYTEA,
  result            BYTEA,
  progress          BYTEA,
  steps             BYTEA,
  PRIMARY KEY (shard, key)
) WITH (autovacuum_vacuum_scale_factor = 0.02, toast_tuple_target = 4080);

CREATE INDEX IF NOT EXISTS claim_records_expiry_idx ON claim_records (expiry_shard, expires_at);

-- Claims in progress. Every claim leaves a dead entry here, so the key is narrow. Statements on keys
-- do not imply the predicate, or PostgreSQL would prefer this small index to the primary key.
CREATE INDEX IF NOT EXISTS claim_records_leased_idx ON claim_records (lease_tenant, hold, lease_until) WHERE lease_tenant IS NOT NULL;

-- Released, in doubt and forgotten claims, in the order of lists.
CREATE INDEX IF NOT EXISTS claim_records_unfinished_idx ON claim_records (state, key) WHERE state IN (2, 3, 5);

-- For the lease monitor.
CREATE INDEX IF NOT EXISTS claim_records_monitored_idx ON claim_records (expiry_shard, lease_until) WHERE ends_in_doubt;

-- Bodies above the inline limit, so that reading a claim does not drag them along. The fence ties a
-- body to its grant. A negative fence marks a part of the step results, which ends at that offset.
CREATE TABLE IF NOT EXISTS claim_bodies (
  shard INT2  NOT NULL,
  key   BYTEA NOT NULL,
  fence INT8  NOT NULL,
  body  BYTEA NOT NULL,
  PRIMARY KEY (shard, key, fence)
);
