-- Repeats the scan's condition, because an ID may belong to a new event by now.
DELETE FROM warifu_outbox
WHERE id = ANY ($2::TEXT[]) AND state IN (1, 3) AND changed_at <= outbox_now() - $1::INT8
