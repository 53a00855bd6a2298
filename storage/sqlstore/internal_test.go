package sqlstore

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/warifu/warifu/internal/claimrow"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

func TestParseURLTakesTheDialectFromTheScheme(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		url  string
		want Dialect
		as   string // the URL for pgx
	}{
		{"cockroach://root@db:26257/warifu?sslmode=verify-full", Cockroach, "postgres://root@db:26257/warifu?sslmode=verify-full"},
		{"cockroachdb://db/warifu", Cockroach, "postgres://db/warifu"},
		{"postgres://u:p@a,b:5433/w", Postgres, "postgres://u:p@a,b:5433/w"},
		{"postgresql://db/w", Postgres, "postgres://db/w"},
		{"mysql://db/w", "", ""},
		{"host=db dbname=w", "", ""},
		{"", "", ""},
	} {
		d, as, err := parseURL(c.url)
		if d != c.want || as != c.as || (err == nil) != (c.want != "") {
			t.Errorf("parseURL(%q) = %q, %q, %v; want %q, %q", c.url, d, as, err, c.want, c.as)
		}
	}
}

func TestVersionsAreParsedAndComparedByMajorAndMinor(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]version{
		"15.18 (Debian 15.18-0+deb12u1)": {15, 18},
		"17.0":                           {17, 0},
		"CockroachDB CCL v25.2.3 (x86_64-pc-linux-gnu, built 2025)":   {25, 2},
		"CockroachDB OSS v26.1.0-alpha.1 (aarch64-unknown-linux-gnu)": {26, 1},
		"16beta1":     {},
		"18.0devel":   {18, 0},
		"":            {},
		"CockroachDB": {},
	} {
		if got := parseVersion(text); got != want {
			t.Errorf("%q is %v, want %v", text, got, want)
		}
	}
	oldest := version{25, 2}
	for v, want := range map[version]bool{{25, 1}: false, {25, 2}: true, {24, 9}: false, {26, 0}: true, {}: true} {
		if v.atLeast(oldest) != want {
			t.Errorf("%v.atLeast(%v) = %t, want %t", v, oldest, !want, want)
		}
	}
}

// The class decides how the store retries. A statement that was sent may have been applied.
func TestClassifyReturnsTheErrorClassAndWhetherItWasSent(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name string
		err  error
		want errorClass
		sent bool
	}{
		{"no connection in time", notSentError{context.DeadlineExceeded}, classBusy, false},
		{"connection refused", notSentError{&pgconn.ConnectError{}}, classDisconnected, false},
		{"too many connections, at login", notSentError{&pgconn.PgError{Code: "53300"}}, classOverloaded, false},
		{"wrong password", notSentError{&pgconn.PgError{Code: "28P01"}}, classDisconnected, false},
		{"wrong database", notSentError{fmt.Errorf("connect: %w", ErrMismatch)}, classPermanent, false},
		{"serialization failure", &pgconn.PgError{Code: "40001"}, classRolledBack, true},
		{"ambiguous", &pgconn.PgError{Code: "40003"}, classAmbiguous, true},
		{"deadlock", &pgconn.PgError{Code: "40P01"}, classRolledBack, true},
		{"server shutdown", &pgconn.PgError{Code: "57P01"}, classDisconnected, true},
		{"cancelled", &pgconn.PgError{Code: "57014"}, classDisconnected, true},
		{"statement name already prepared", &pgconn.PgError{Code: "42P05"}, classDisconnected, true},
		{"standby", &pgconn.PgError{Code: "25006"}, classDisconnected, true},
		{"range unavailable", &pgconn.PgError{Code: "58C00"}, classOverloaded, true},
		{"schema changed", &pgconn.PgError{Code: "0A000", Message: "cached plan must not change result type"}, classStale, true},
		{"not supported", &pgconn.PgError{Code: "0A000", Message: "multiple mutations of the same table"}, classPermanent, true},
		{"syntax", &pgconn.PgError{Code: "42601"}, classPermanent, true},
		{"batch with a key twice", &pgconn.PgError{Code: "21000"}, classPermanent, true},
		{"corrupted", &pgconn.PgError{Code: "XX001"}, classCorrupt, true},
		{"cut off", io.ErrUnexpectedEOF, classDisconnected, true},
		{"timed out", context.DeadlineExceeded, classDisconnected, true},
		{"malformed row", fmt.Errorf("read: %w", errRow), classPermanent, true},
	} {
		if got, sent := classify(c.err); got != c.want || sent != c.sent {
			t.Errorf("%s: class %d, sent %t; want %d, %t", c.name, got, sent, c.want, c.sent)
		}
	}
}

// Callers must not see the database's error, or mistake the store's deadline for their own.
func TestStorageErrorReportsTheOutcomeAndHidesTheCause(t *testing.T) {
	t.Parallel()
	cut, bug := io.ErrUnexpectedEOF, &pgconn.PgError{Code: "42601"}
	for _, c := range []struct {
		name string
		err  error // storageError's arguments are the kind of call, the class, whether it was sent, and the cause
		want error
	}{
		{"a write that was sent", storageError(writes, classDisconnected, true, cut), storage.ErrUnknown},
		{"a write with a syntax error", storageError(writes, classPermanent, true, bug), storage.ErrUnknown},
		{"a write that was not sent", storageError(writes, classOverloaded, false, notSentError{context.DeadlineExceeded}), storage.ErrUnavailable},
		{"a read that was sent", storageError(reads, classDisconnected, true, context.DeadlineExceeded), storage.ErrUnavailable},
		{"a damaged read", storageError(reads, classCorrupt, true, cut), storage.ErrDamaged},
		{"an unreadable row", storageError(reads, classPermanent, true, errRow), storage.ErrDamaged},
		{"a wrong password", storageError(writes, classPermanent, false, notSentError{bug}), storage.ErrUnavailable},
	} {
		if !errors.Is(c.err, c.want) {
			t.Errorf("%s: err = %v, want %v", c.name, c.err, c.want)
		}
		var pg *pgconn.PgError
		if errors.As(c.err, &pg) || errors.Is(c.err, context.DeadlineExceeded) || errors.Is(c.err, io.ErrUnexpectedEOF) {
			t.Errorf("%s exposes its cause: %v", c.name, c.err)
		}
	}
	wrong := storageError(reads, classPermanent, true, bug)
	for _, sentinel := range []error{storage.ErrUnknown, storage.ErrUnavailable, storage.ErrDamaged} {
		if errors.Is(wrong, sentinel) {
			t.Errorf("a read with a syntax error = %v, want none of the storage errors", wrong)
		}
	}
}

// The shard is part of every stored primary key.
func TestShardFunctionNeverChanges(t *testing.T) {
	t.Parallel()
	var got []int16
	for _, k := range []claim.Key{
		{Tenant: 1, Consumer: "c", EventID: "a"}, {Tenant: 2, Consumer: "c", EventID: "a"},
		{Tenant: 1, Consumer: "ca", EventID: ""}, {Tenant: 1 << 40, Consumer: "billing/webhook", EventID: "evt_1NG8Du2eZvKYlo2CUI79vXWy"},
		{},
	} {
		got = append(got, shardOf(&k))
	}
	if want := []int16{1, 6, 0, 3, 8}; !slices.Equal(got, want) {
		t.Errorf("shards %v, want %v", got, want)
	}
}

func TestSequentialKeysSpreadEvenlyOverShards(t *testing.T) {
	t.Parallel()
	for name, event := range map[string]func(i int) string{
		"numbers":    func(i int) string { return fmt.Sprint(i) },
		"padded":     func(i int) string { return fmt.Sprintf("%020d", i) },
		"in front":   func(i int) string { return fmt.Sprintf("%08x-0000", i) },
		"last bytes": func(i int) string { return "evt_" + string(binary.BigEndian.AppendUint32(nil, uint32(i))) },
	} {
		const n = 16_000
		var count [shards]int
		for i := range n {
			count[shardOf(&claim.Key{Tenant: 3, Consumer: "c", EventID: event(i)})]++
		}
		for shard, c := range count {
			if c < n/shards*8/10 || c > n/shards*12/10 {
				t.Errorf("%s: shard %d has %d of %d keys, want within 20%% of an even share", name, shard, c, n)
			}
		}
	}
}

func TestSortKeysOrdersByShardAndMapsBackToItems(t *testing.T) {
	t.Parallel()
	ids := []claim.Key{{Tenant: 2, Consumer: "b", EventID: "x"}, {Tenant: 1, Consumer: "b", EventID: "y"}, {Tenant: 1, Consumer: "a", EventID: "z"}, {Tenant: 1, Consumer: "a", EventID: "a"}}
	k := sortKeys(len(ids), func(i int) *claim.Key { return &ids[i] })
	for p := range ids {
		i, err := k.item(k.position[p])
		if err != nil || !slices.Equal(k.key[p], claimrow.Key(ids[i])) || k.shard[p] != shardOf(&ids[i]) {
			t.Errorf("position %d maps to item %d, %v; want the item with the same key", p, i, err)
		}
		if p > 0 && k.shard[p] < k.shard[p-1] {
			t.Errorf("shards are not in order: %v", k.shard)
		}
	}
	for _, n := range []int16{-1, 4} {
		if _, err := k.item(n); err == nil {
			t.Errorf("invalid position %d was accepted", n)
		}
	}
	if some := k.subset([]int{3, 1}); !slices.Equal(some.position, []int16{3, 1}) || !slices.Equal(some.key[0], k.key[3]) {
		t.Errorf("subset = %+v, want positions 3 and 1", some)
	}
}

func TestAlteredTruncatedOrForeignCursorIsRejected(t *testing.T) {
	t.Parallel()
	p := cursorPos{expiry: 1 << 50, key: claim.Key{Tenant: 1 << 40, Consumer: "c", EventID: strings.Repeat("é", 200)}}
	b := p.encode(listCursor)
	if got, err := decodeCursor(listCursor, b); err != nil || got != p {
		t.Errorf("decoded cursor = %+v, %v; want %+v", got, err, p)
	}
	if _, err := decodeCursor(sweepCursor, b); !errors.Is(err, storage.ErrCursor) {
		t.Errorf("list cursor used for a sweep: err = %v, want ErrCursor", err)
	}
	for i := range b {
		bad := slices.Clone(b)
		bad[i] ^= 1
		if _, err := decodeCursor(listCursor, bad); !errors.Is(err, storage.ErrCursor) {
			t.Errorf("byte %d changed: err = %v, want ErrCursor", i, err)
		}
		if i == 0 {
			continue // an empty cursor is valid and means the start
		}
		if _, err := decodeCursor(listCursor, b[:i]); !errors.Is(err, storage.ErrCursor) {
			t.Errorf("truncated at %d: err = %v, want ErrCursor", i, err)
		}
	}
}

func TestRowDecoderRejectsMalformedRows(t *testing.T) {
	t.Parallel()
	eight := make([]byte, 8)
	for name, read := range map[string]func(*row){
		"too few columns":             func(r *row) { r.int8(); r.int8() },
		"too many columns":            func(*row) {},
		"a column of the wrong width": func(r *row) { r.int2() },
		"a time of two bytes":         func(r *row) { *r = row{values: [][]byte{{1, 2}}}; r.time() },
		"an interval with months":     func(r *row) { *r = row{values: [][]byte{append(make([]byte, 15), 1)}}; r.interval() },
		"a result digest that is too short": func(r *row) {
			info, _ := claimrow.Result(&claim.Completion{Sum: [32]byte{1}})
			readCompleted(r, info[:len(info)-1], []byte{})
		},
		"no result digest":        func(r *row) { readCompleted(r, nil, nil) },
		"a key without its end":   func(r *row) { *r = row{values: [][]byte{{2, 'c'}}}; r.key() },
		"malformed event digests": func(r *row) { *r = row{values: [][]byte{{9, 9}}}; r.digests() },
	} {
		r := row{values: [][]byte{eight}}
		read(&r)
		if err := r.end(); !errors.Is(err, errRow) {
			t.Errorf("%s: err = %v, want errRow", name, err)
		}
	}
	var completed row
	if readCompleted(&completed, nil, []byte{}); completed.end() != nil {
		t.Errorf("a completed record with an empty result: %v", completed.end())
	}
	// A valid row: one second after 2000-01-01, NULL, and an interval of two days and 5 µs.
	r := row{values: [][]byte{binary.BigEndian.AppendUint64(nil, 1_000_000), nil, slices.Concat(binary.BigEndian.AppendUint64(nil, 5), []byte{0, 0, 0, 2, 0, 0, 0, 0})}}
	if at, none, d := r.time(), r.time(), r.interval(); at != epoch2000+1_000_000 || none != 0 || d != 48*time.Hour+5*time.Microsecond || r.end() != nil {
		t.Errorf("decoded %v, %v, %v, %v; want the three values and no error", at, none, d, r.end())
	}
}

// readCompleted reads a completed record whose other columns are NULL.
func readCompleted(r *row, info, body []byte) {
	const otherGrantColumns = 23
	*r = row{values: slices.Concat([][]byte{{0, byte(claim.Completed)}, nil}, make([][]byte, otherGrantColumns), [][]byte{{0, 1}, info, body})}
	r.record(new(claim.Record))
}

func TestInvalidConfigIsRejected(t *testing.T) {
	t.Parallel()
	_, err := Config{Isolation: "snapshot", Conns: -1, CallTimeout: -1}.withDefaults()
	for _, want := range []string{"URL", "snapshot", "Conns", "CallTimeout"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v does not name %s", err, want)
		}
	}
	if _, err := Open(context.Background(), Config{URL: "postgres:///y?default_query_exec_mode=simple_protocol&host=" + t.TempDir()}); !errors.Is(err, ErrMismatch) {
		t.Errorf("Open with the simple protocol = %v, want ErrMismatch", err)
	}
}

// Each failed optimistic insert doubles the number of batches that skip it, up to a limit. As many
// successes as the current backoff reset it.
func TestOptimisticBackoffDoublesAndResetsAfterSuccesses(t *testing.T) {
	t.Parallel()
	var s optimisticBackoff
	skippedBatches := func() (n int) {
		for ; !s.allow(); n++ {
		}
		return n
	}
	if got := skippedBatches(); got != 0 {
		t.Errorf("initial backoff = %d batches, want 0", got)
	}
	want := backoffBatchesMin
	for range 20 {
		s.record(false)
		if got := skippedBatches(); got != want {
			t.Fatalf("backoff = %d batches, want %d", got, want)
		}
		want = min(2*want, backoffBatchesMax)
	}
	for range want - 1 {
		s.record(true)
	}
	s.record(false)
	if got := skippedBatches(); got != want {
		t.Errorf("backoff after too few successes = %d, want %d", got, want)
	}
	for range want {
		s.record(true)
	}
	s.record(false)
	if got := skippedBatches(); got != backoffBatchesMin {
		t.Errorf("backoff after enough successes = %d, want %d", got, backoffBatchesMin)
	}
}
