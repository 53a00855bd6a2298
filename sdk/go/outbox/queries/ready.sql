-- The expansion of outbox_ready(o): event o is due, its topic is not suspended ($3), and no
-- parked event blocks it ($2). A range on state rules out the partial indexes, which look
-- empty to a planner with stale statistics.
SELECT o.due_at <= outbox_now() AND o.topic <> ALL ($3::TEXT[]) AND (o.order_key = '' OR $2::INT8 = 0 OR o.seq <= coalesce((
  SELECT p.seq FROM warifu_outbox AS p
  WHERE p.order_key = o.order_key AND p.state > 1 AND p.state < 3
  ORDER BY p.state, p.seq
  LIMIT 1
), o.seq))
