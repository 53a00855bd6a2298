-- Locks a batch's guard row, which must be absent. See activity_lock.sql for the empty value.
INSERT INTO activity (tenant_id, name, doc) VALUES ($1::INT8, $2::BYTEA, ''::BYTEA)
ON CONFLICT (tenant_id, name) DO NOTHING
