package outbox_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/warifu/warifu/sdk/go/outbox"
	"github.com/warifu/warifu/sdk/go/sqltx"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

// This writes b.N events of 200 bytes with 500 keys in transactions of 100, and times
// their publication.
func BenchmarkRelay(b *testing.B) {
	for name, open := range map[string]func(testing.TB) *testOutbox{"pgx": openPgx, "sqlite": openSQLite} {
		b.Run(name, func(b *testing.B) {
			w := open(b)
			box, err := outbox.New(outbox.Config{Table: "box"})
			mustSucceed(b, err)
			w.box = box
			r := w.newRelay(b, outbox.PublisherFunc(func(context.Context, []outbox.Message) []error { return nil }))
			events := make([]outbox.Event, 0, 100)
			for i := range b.N {
				events = append(events, outbox.Event{Key: fmt.Sprint(i % 500), Body: make([]byte, 200)})
				if len(events) == cap(events) || i == b.N-1 {
					w.write(b, events...)
					events = events[:0]
				}
			}
			b.ResetTimer()
			drain(b, r)
			b.StopTimer()
			if sent := r.Stats().Sent; sent != uint64(b.N) {
				b.Errorf("%d sent of %d", sent, b.N)
			}
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "events/s")
		})
	}
}

// This counts PostgreSQL's buffer accesses per published event. Ten times the
// backlog must cost at most 1.5 times as many, whatever the planner's statistics say.
func BenchmarkBuffers(b *testing.B) {
	for _, backlog := range []string{"healthy", "healthy-no-index", "parked-key", "keyless"} {
		for _, statistics := range []string{"none", "empty", "all-sent", "cached-plans", "fresh"} {
			b.Run(backlog+"/statistics="+statistics, func(b *testing.B) {
				small, large := buffersPerEvent(b, backlog, statistics, 10_000), buffersPerEvent(b, backlog, statistics, 100_000)
				b.ReportMetric(small, "buffers/event")
				b.ReportMetric(large, "buffers/event-10x")
				b.ReportMetric(large/small, "ratio")
				if large > 1.5*small {
					b.Errorf("%.1f buffers per event grew to %.1f", small, large)
				}
			})
		}
	}
}

// buffersPerEvent fills a table with size events of the given kind of backlog, leaves the
// planner's statistics in the given state, and measures the publication of 4,000 events.
func buffersPerEvent(b *testing.B, backlog, statistics string, size int) float64 {
	b.Helper()
	conn, err := pgx.Connect(b.Context(), testdb.Schema(b)) // a connection can flush only its own counters
	mustSucceed(b, err)
	b.Cleanup(func() { _ = conn.Close(context.Background()) })
	w := &testOutbox{pool: sqltx.Postgres(conn)}
	w.create(b)
	w.box, err = outbox.New(outbox.Config{Table: "box"})
	mustSucceed(b, err)
	w.exec(b, "ALTER TABLE box SET (autovacuum_enabled = false)")
	if statistics == "all-sent" {
		w.fill(b, "sent", 10_000, "'old' || n", "n % 64", stateSent)
	}
	if statistics != "none" {
		w.exec(b, "VACUUM ANALYZE box")
	}
	if statistics == "cached-plans" { // the relay was running while the table was small
		for i := range 10 {
			w.fill(b, fmt.Sprint("early", i), 1, "'early'", "1", stateWaiting)
			drain(b, w.newRelay(b, &fakeBroker{}))
		}
	}
	key, slot := "'k' || n % 640", "n % 64"
	switch backlog {
	case "healthy-no-index":
		w.exec(b, "DROP INDEX box_heads")
	case "keyless":
		key = "''"
	case "parked-key":
		w.fill(b, "parked", 1, "'big'", "0", stateParked)
		w.fill(b, "follower", size, "'big'", "0", stateWaiting)
		size, slot = 5000, "n % 8"
	}
	w.fill(b, "event", size, key, slot, stateWaiting)
	if statistics == "fresh" {
		w.exec(b, "ANALYZE box")
	}
	buffers := func() (n float64) {
		w.exec(b, "SELECT pg_stat_force_next_flush()")
		mustSucceed(b, conn.QueryRow(b.Context(), `SELECT sum(heap_blks_read + heap_blks_hit + idx_blks_read + idx_blks_hit)
			FROM pg_statio_user_tables WHERE schemaname = current_schema()`).Scan(&n))
		return n
	}
	r, before := w.newRelay(b, &fakeBroker{}), buffers()
	for r.Stats().Sent < 4000 {
		_, err := outbox.Round(r, b.Context())
		mustSucceed(b, err)
	}
	return (buffers() - before) / float64(r.Stats().Sent)
}
