package size_test

import (
	"errors"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/warifu/warifu/retention/size"
	"github.com/warifu/warifu/storage/claim"
)

const day = 24 * time.Hour

// near allows an error of half a percent, because published numbers are rounded.
func near(t *testing.T, what string, got, want float64) {
	t.Helper()
	if math.Abs(got-want) > want*0.005 {
		t.Errorf("%s = %v, want %v within 0.5%%", what, got, want)
	}
}

// Keys multiplies a rate by the retention plus a grace period. Bytes multiplies keys, bytes per key,
// replicas and an overhead factor.
func TestSizesMatchPublishedWorkedExamples(t *testing.T) {
	t.Parallel()
	keys, err := size.Keys(10_000, 7*day, 0)
	if err != nil || keys != 6_048_000_000 {
		t.Fatalf("10,000/s for a week: %d keys, %v; want 6,048,000,000", keys, err)
	}
	bytes, err := size.Bytes(keys, 36, 1, 1.5)
	if err != nil {
		t.Fatal(err)
	}
	near(t, "a week of 36-byte keys with 50% overhead", float64(bytes), 327e9)

	if keys, err = size.Keys(10_000, time.Hour, 0); err != nil || keys != 36_000_000 {
		t.Fatalf("10,000/s for an hour: %d keys, %v; want 36,000,000", keys, err)
	}
	if bytes, err = size.Bytes(keys, 80, 1, 1); err != nil || bytes != 2_880_000_000 {
		t.Fatalf("36 M entries of 80 bytes: %d bytes, %v; want 2,880,000,000", bytes, err)
	}
	near(t, "36 M entries of 80 bytes", float64(bytes), 2.88e9)

	f := size.FilterOf(10_000_000, 0.01)
	near(t, "10 M entries at 1 %", float64(f.Bytes), 11.98e6)
	if f.Hashes != 7 {
		t.Errorf("at 1 %% a filter has 7 hashes, not %d", f.Hashes)
	}

	messages, waiting, err := size.Backlog{InPerSecond: 1200, OutPerSecond: 1000, For: 10 * time.Minute, MessageBytes: 1024}.Waiting()
	if err != nil || messages != 120_000 {
		t.Fatalf("backlog = %d messages, %v; want 120,000", messages, err)
	}
	near(t, "120,000 of 1 KiB, in MiB", float64(waiting)/(1<<20), 117.1875)
}

// The sweep deletes a record one hour after its expiry by default, so 2 events per second are stored
// for 9 hours. The default overhead factor and the sweep's headroom are both 1.5.
func TestKeyCountIncludesTheSweepGracePeriod(t *testing.T) {
	t.Parallel()
	got, err := size.Of(size.Load{EventsPerSecond: 2, Retention: 8 * time.Hour, Record: size.Given(100)})
	if err != nil {
		t.Fatal(err)
	}
	if want := int64(2 * 9 * 3600); got.Keys != want {
		t.Errorf("keys: %d, want %d: 8 h and an hour of grace", got.Keys, want)
	}
	if want := int64(2 * 9 * 3600 * 150); got.Bytes != want {
		t.Errorf("bytes: %d, want %d", got.Bytes, want)
	}
	if got.SweptPerSecond != 2 || got.SweepPerSecond != 3 {
		t.Errorf("expiry rate = %v/s and sweep capacity = %v/s, want 2 and 3", got.SweptPerSecond, got.SweepPerSecond)
	}
	if got.Load.SweepGrace != claim.SweepGrace || got.Load.Replication != 1 || got.Load.FalsePositives != 0.01 {
		t.Errorf("load = %+v, want the default grace, replication and false-positive rate", got.Load)
	}
}

func TestEachLoadFactorCanDoubleTheBytes(t *testing.T) {
	t.Parallel()
	l := size.Load{EventsPerSecond: 1, Retention: time.Hour, SweepGrace: time.Hour, Record: size.Given(100), Replication: 1, Overhead: 1}
	base, err := size.Of(l)
	if err != nil || base.Bytes != 7200*100 {
		t.Fatalf("baseline = %+v, %v; want 7,200 keys of 100 bytes", base, err)
	}
	for name, edit := range map[string]func(*size.Load){
		// Either 3 h duration doubles the baseline's 1 h of retention plus 1 h of grace.
		"rate": func(l *size.Load) { l.EventsPerSecond = 2 }, "retention": func(l *size.Load) { l.Retention = 3 * time.Hour },
		"grace": func(l *size.Load) { l.SweepGrace = 3 * time.Hour }, "record": func(l *size.Load) { l.Record.Bytes = 200 },
		"result": func(l *size.Load) { l.ResultBytes = 100 }, "replication": func(l *size.Load) { l.Replication = 2 }, "overhead": func(l *size.Load) { l.Overhead = 2 },
	} {
		more := l
		edit(&more)
		if got, err := size.Of(more); err != nil || got.Bytes != 2*base.Bytes {
			t.Errorf("%s: %d bytes, %v; want twice %d", name, got.Bytes, err, base.Bytes)
		}
	}
}

func TestInvalidLoadIsRejectedWithEachBadSettingNamed(t *testing.T) {
	t.Parallel()
	good := size.Load{EventsPerSecond: 1, Retention: time.Hour, Record: size.Given(1)}
	for name, c := range map[string]struct {
		edit func(*size.Load)
		want []string
	}{
		"Empty":                      {func(l *size.Load) { *l = size.Load{} }, []string{"events_per_second", "record_bytes", "retention"}},
		"NaN":                        {func(l *size.Load) { l.EventsPerSecond, l.Record.Bytes = math.NaN(), math.NaN() }, []string{"events_per_second", "record_bytes"}},
		"Infinite":                   {func(l *size.Load) { l.EventsPerSecond, l.Overhead = math.Inf(1), math.Inf(1) }, []string{"events_per_second", "overhead"}},
		"Negative":                   {func(l *size.Load) { l.SweepGrace, l.ResultBytes, l.Replication = -1, -1, -1 }, []string{"replication", "result_bytes", "sweep_grace"}},
		"OverheadBelowOne":           {func(l *size.Load) { l.Overhead = 0.99 }, []string{"overhead"}},
		"FalsePositiveRateAboveHalf": {func(l *size.Load) { l.FalsePositives = 0.51 }, []string{"false_positives"}},
		"RetentionTooLong":           {func(l *size.Load) { l.Retention = 800*day + 1 }, []string{"retention"}},
		"TooManyKeys":                {func(l *size.Load) { l.EventsPerSecond, l.Retention = 1e9, 800*day }, []string{"events_per_second"}},
		"TooManyBytes": {
			func(l *size.Load) { l.EventsPerSecond, l.Retention, l.Record = 1e8, 800*day, size.Given(1e6) }, []string{"record_bytes"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := good
			c.edit(&l)
			got, err := size.Of(l)
			if names := rejectedSettings(err); !slices.Equal(names, c.want) || got != (size.Size{}) {
				t.Errorf("rejected settings = %v (%v), want %v and a zero size", names, err, c.want)
			}
		})
	}
	if _, _, err := (size.Backlog{InPerSecond: -1, OutPerSecond: math.NaN(), For: -1, MessageBytes: 1 << 31}).Waiting(); !slices.Equal(rejectedSettings(err), []string{"duration", "in_per_second", "message_bytes", "out_per_second"}) {
		t.Errorf("invalid backlog: error %v, want all four settings rejected", err)
	}
}

// rejectedSettings returns the sorted names of the settings that err rejects.
func rejectedSettings(err error) (out []string) {
	all := []error{err}
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		all = joined.Unwrap()
	}
	for _, err := range all {
		if e, ok := errors.AsType[*size.SettingError](err); ok {
			out = append(out, e.Setting)
		}
	}
	slices.Sort(out)
	return out
}

func TestBloomFilterSizeFollowsKeysAndFalsePositiveRate(t *testing.T) {
	t.Parallel()
	if got := size.FilterOf(0, 0.01); got != (size.Filter{}) {
		t.Errorf("filter for no keys = %+v, want zero", got)
	}
	if got := size.FilterOf(1, 0.5); got != (size.Filter{Bits: 2, Bytes: 1, Hashes: 1}) {
		t.Errorf("filter for one key at 50%% = %+v, want 2 bits and 1 hash", got)
	}
	// The embedded store's own filter: 10 bits a key and 6 hashes are 0.84 %.
	if got := size.FilterOf(1_000_000, 0.0084); got.Bits > 10_000_000 || got.Bits < 9_900_000 {
		t.Errorf("filter for 1 M keys at 0.84%% = %+v, want just under 10 M bits", got)
	}
}

func TestNoBacklogWhenOutflowExceedsInflow(t *testing.T) {
	t.Parallel()
	messages, bytes, err := size.Backlog{InPerSecond: 1, OutPerSecond: 2, For: time.Hour, MessageBytes: 1}.Waiting()
	if messages != 0 || bytes != 0 || err != nil {
		t.Fatalf("backlog = %d messages, %d bytes, error %v; want none", messages, bytes, err)
	}
}

func TestMeasuredRecordSizesArePlausibleAndCiteASource(t *testing.T) {
	t.Parallel()
	for _, m := range []size.Measured{size.Embedded(), size.PostgreSQL(), size.CockroachDB()} {
		if m.Bytes < 100 || m.Bytes > 5000 || m.Store == "" || m.Source == "" {
			t.Errorf("measurement = %+v, want 100 to 5,000 bytes, a store and a source", m)
		}
	}
}

// Of either rejects a named setting, or returns consistent sizes that a float64 holds exactly.
func FuzzOf(f *testing.F) {
	f.Add(1.0, int64(time.Hour), int64(0), 80.0, 0.0, 1, 1.5, 0.01)
	f.Add(1e9, int64(800*day), int64(400*day), 4e6, 5e5, 15, 100.0, 1e-9)
	f.Add(math.NaN(), int64(math.MinInt64), int64(math.MaxInt64), math.Inf(1), math.Inf(-1), math.MinInt, math.MaxFloat64, math.SmallestNonzeroFloat64)
	f.Add(1e-300, int64(1), int64(1), 1e-300, 0.0, 1, 1.0, 0.5)
	f.Fuzz(func(t *testing.T, rate float64, retention, grace int64, record, result float64, copies int, overhead, falsePositives float64) {
		s, err := size.Of(size.Load{
			EventsPerSecond: rate, Retention: time.Duration(retention), SweepGrace: time.Duration(grace),
			Record: size.Given(record), ResultBytes: result, Replication: copies, Overhead: overhead, FalsePositives: falsePositives,
		})
		if err != nil {
			if len(rejectedSettings(err)) == 0 {
				t.Fatalf("%v names no setting", err)
			}
			return
		}
		if s.Keys < 1 || s.Keys > 1<<53 || s.Bytes < 1 || s.Bytes > 1<<53 || float64(s.Bytes) < float64(s.Keys)*record*(1-1e-9) {
			t.Fatalf("size = %+v, want keys and bytes from 1 to 2^53, and room for every record", s)
		}
		if s.Filter.Bits < 1 || s.Filter.Bytes*8 < s.Filter.Bits || s.Filter.Hashes < 1 || s.SweepPerSecond < s.SweptPerSecond {
			t.Fatalf("size = %+v, want a non-empty filter and a sweep that keeps up", s)
		}
		for _, figure := range s.Figures() {
			if figure.Name == "" || figure.Why == "" || math.IsNaN(figure.Value) || math.IsInf(figure.Value, 0) {
				t.Fatalf("figure = %+v, want a name, a reason and a finite value", figure)
			}
		}
	})
}
