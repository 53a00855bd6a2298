-- Lets a relay skip all events of a blocked key in one step. The predicate means "waiting".
-- Its spelling keeps a planner with stale statistics from using the index for other queries.
CREATE INDEX IF NOT EXISTS warifu_outbox_heads ON warifu_outbox (slot, order_key, seq) WHERE state < 1 AND order_key >= ''
