package storecopy

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"flag"
	"slices"
	"testing"
	"time"
	"uuid"

	"github.com/jackc/pgx/v5"

	"github.com/warifu/warifu/cmd/warifu/internal/config"
	"github.com/warifu/warifu/cmd/warifu/internal/stores"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/pebble"
	"github.com/warifu/warifu/storage/sqlstore/pgtest"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

var benchRecords = flag.Int("records", 200_000, "records that BenchmarkCopy copies")

// BenchmarkCopy alternates a whole copy from the embedded store to PostgreSQL,
// verification included, with a binary COPY of the same rows from memory into the
// same schema. It reports the median ratio of their speeds.
//
//	go test -run '^$' -bench Copy -benchtime 5x ./cmd/warifu/internal/storecopy
func BenchmarkCopy(b *testing.B) {
	ctx, sys := b.Context(), &system.System{Now: time.Now}
	server := testdb.Private(b, pgtest.Config{Durable: true})
	source := config.Target{Dir: b.TempDir()}
	fillWithEvents(b, source.Dir, *benchRecords)
	onNewDatabase := func(use func(url string, conn *pgx.Conn)) {
		url, drop, err := server.Database(ctx)
		check(b, err)
		check(b, migrateUp(ctx, url))
		conn := must(pgx.Connect(ctx, url))
		use(url, conn)
		check(b, conn.Close(ctx))
		check(b, drop(ctx))
	}
	var ratios, rates []float64
	for b.Loop() {
		var rows bytes.Buffer
		var copyTime time.Duration
		onNewDatabase(func(url string, conn *pgx.Conn) {
			start, target := time.Now(), config.Target{URL: url}
			c := Copy{
				From:     &Store{Store: must(stores.OpenCopy(ctx, sys, source, stores.CopySource)), Location: source},
				To:       &Store{Store: must(stores.OpenCopy(ctx, sys, target, stores.CopyTarget)), Location: target},
				Progress: func(Progress) {},
			}
			must(c.Run(ctx))
			copyTime = time.Since(start)
			check(b, c.From.Reopen(ctx, func(Mark) error { return nil }))
			check(b, c.From.Close())
			check(b, c.To.Close())
			must(conn.PgConn().CopyTo(ctx, &rows, "COPY claims TO STDOUT (FORMAT binary)"))
		})
		onNewDatabase(func(_ string, conn *pgx.Conn) {
			copyStart := time.Now()
			tag := must(conn.PgConn().CopyFrom(ctx, &rows, "COPY claims FROM STDIN (FORMAT binary)"))
			ratios = append(ratios, time.Since(copyStart).Seconds()/copyTime.Seconds())
			if tag.RowsAffected() != int64(*benchRecords) {
				b.Fatalf("COPY wrote %d rows, want %d", tag.RowsAffected(), *benchRecords)
			}
		})
		rates = append(rates, float64(*benchRecords)/copyTime.Seconds())
	}
	slices.Sort(ratios)
	slices.Sort(rates)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(rates[len(rates)/2], "records/s")
	b.ReportMetric(ratios[len(ratios)/2], "x-COPY")
	b.ReportMetric(ratios[0], "x-COPY-min")
	b.ReportMetric(ratios[len(ratios)-1], "x-COPY-max")
}

// fillWithEvents stores completed events with a random UUID, a SHA-256 digest and
// a result of 200 hex characters.
func fillWithEvents(b *testing.B, dir string, n int) {
	b.Helper()
	s := must(pebble.Open(pebble.Config{Dir: dir, Clock: time.Now}))
	for ; n > 0; n -= claim.BatchItemsMax {
		reqs := make([]claim.Request, min(n, claim.BatchItemsMax))
		for i := range reqs {
			var random [100]byte
			must(rand.Read(random[:]))
			digest := sha256.Sum256(random[:])
			reqs[i] = request(uuid.New().String())
			reqs[i].Digests[0].Value = digest[:]
			reqs[i].Record = new(claim.Completion{Outcome: claim.Succeeded, Body: hex.AppendEncode(nil, random[:])}.Summed())
		}
		must(s.InsertOrGet(b.Context(), reqs))
	}
	check(b, s.Close())
}
