-- The waiting event that was written first, and its age. It reads one event per slot.
SELECT o.id, o.order_key, o.topic, o.error, outbox_now() - o.seq
FROM warifu_outbox_leases AS l
JOIN warifu_outbox AS o
  ON o.id = (SELECT h.id FROM warifu_outbox AS h WHERE h.slot = l.slot AND h.state = 0 ORDER BY h.seq LIMIT 1)
ORDER BY o.seq
LIMIT 1
