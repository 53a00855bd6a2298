//go:build !race

package input

import (
	"errors"
	"math"
	"math/rand/v2"
	"reflect"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/shared/testseed"
)

// checkParser checks the value of each valid text, and the kind of error of each invalid one.
// ErrAmbiguous is for a single separator that could group thousands or start a fraction.
func checkParser[T comparable](t *testing.T, parse func(string) (T, error), valid map[string]T, invalid map[error][]string) {
	t.Helper()
	for text, want := range valid {
		if got, err := parse(text); err != nil || got != want {
			t.Errorf("%q: got %v, %v; want %v", text, got, err, want)
		}
	}
	for kind, texts := range invalid {
		for _, text := range texts {
			if got, err := parse(text); !errors.Is(err, kind) {
				t.Errorf("%q: got %v, %v; want %v", text, got, err, kind)
			}
		}
	}
}

func TestDurationAcceptsDaysWeeksAndSpelledOutUnits(t *testing.T) {
	t.Parallel()
	checkParser(t, Duration, map[string]time.Duration{
		"0": 0, "1500ms": 1500 * time.Millisecond, "-3s": -3 * time.Second, "30s5m": 330 * time.Second,
		"1d": day, "1w": 7 * day, "2w3d": 17 * day, "1d12h": 36 * time.Hour, "0.1d": 144 * time.Minute, "7D": 7 * day, "24H": day,
		"2 days": 2 * day, "1h 30m": 90 * time.Minute, " 90\u00a0minutes ": 90 * time.Minute, "1d1.5s": day + 1500*time.Millisecond,
		"2d1.5µs": 2*day + 1500, "2d3ms4ns": 2*day + 3*time.Millisecond + 4,
	}, map[error][]string{
		ErrSyntax: {"", "d", "5", "-1d", "+1d", "1d2", "1d1d", "12h1d", "1d-12h", ".d", "NaNd", "1M", "1 month", "1y", "1,5h"},
		ErrRange:  {"1000000d", "20000w", "100000d2562047h"},
	})
}

func TestFormattedDurationsParse(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(testseed.New(t), 0))
	for range 2000 {
		d := time.Duration(random.Int64() >> random.IntN(63))
		d = d.Truncate([]time.Duration{1, time.Millisecond, time.Second, time.Hour}[random.IntN(4)])
		if got, err := Duration(FormatDuration(d)); err != nil || got != d {
			t.Fatalf("%v is formatted as %q and parsed as %v (error %v), want the same duration", d, FormatDuration(d), got, err)
		}
	}
	for d, want := range map[time.Duration]string{10 * time.Minute: "10m", 4 * time.Hour: "4h", day: "24h", 84 * time.Hour: "3d12h"} {
		if got := FormatDuration(d); got != want {
			t.Errorf("%v is written %q, want %q", d, got, want)
		}
	}
}

func TestTimeAcceptsISOVariantsAndRejectsOtherFormats(t *testing.T) {
	t.Parallel()
	inUTC := func(text string) (string, error) {
		at, err := Time(text)
		return at.UTC().Format(time.RFC3339Nano), err
	}
	const midnight = "2030-01-02T00:00:00Z"
	checkParser(t, inUTC, map[string]string{
		midnight: midnight, "2030-01-02": midnight, "2030-1-2": midnight, "2030-01-02 00:00:00Z": midnight, "2030-01-02t00:00:00z": midnight,
		"2030-01-02 00:00": midnight, "2030-01-02 00:00:00 UTC": midnight, "2030-01-02T01:00:00+01:00": midnight,
		"2030-01-02 01:00:00+01": midnight, "2030-01-01 19:00:00 -0500": midnight, "2030-01-02T00:00:00.25Z": "2030-01-02T00:00:00.25Z",
	}, map[error][]string{ErrSyntax: {"", "7d", "01/02/2030", "2.1.2030", "30-01-02", "2030-02-30", "2030-01-02 25:00", "2030-01-02 00:00 CET", "1893456000"}})
}

func TestIntAcceptsGroupingButNotAmbiguousSeparators(t *testing.T) {
	t.Parallel()
	checkParser(t, func(text string) (int64, error) { return Int(text, 64) }, map[string]int64{
		"0": 0, "-1": -1, "500000": 500_000, "500_000": 500_000, "500 000": 500_000, "500\u202f000": 500_000, "1,000,000": 1e6, "1.000.000": 1e6,
		"1e6": 1e6, "1.5e3": 1500, "500.0": 500, "010": 10, "0x10": 16, "9223372036854775807": math.MaxInt64, "-9223372036854775808": math.MinInt64,
	}, map[error][]string{
		ErrAmbiguous: {"500.000", "1,000", "1.500", "-2.000"},
		ErrFraction:  {"0.5", "0.500", "1.25", "1e-1"},
		ErrRange:     {"9223372036854775808", "1e19"},
		ErrSyntax:    {"", "ten", "1,5", "1,000.000", "10k", "1/2", "1e9999999", ".inf", "NaN"},
	})
	checkParser(t, func(text string) (int64, error) { return Int(text, 32) }, map[string]int64{"2147483647": math.MaxInt32}, map[error][]string{ErrRange: {"4294967297"}})
	checkParser(t, func(text string) (uint64, error) { return Uint(text, 32) }, map[string]uint64{"4294967295": math.MaxUint32}, map[error][]string{ErrRange: {"-1", "4294967296"}})
}

func TestFloatRejectsAmbiguousAndNonFiniteValues(t *testing.T) {
	t.Parallel()
	checkParser(t, Float, map[string]float64{"0.25": 0.25, ".5": 0.5, "1.500": 1.5, "2e4": 20_000, "20_000": 20_000, "1,000,000": 1e6},
		map[error][]string{ErrAmbiguous: {"20,000"}, ErrSyntax: {"", "0,25", "NaN", "Inf", "1e999"}})
}

func TestSizesParseWithUnits(t *testing.T) {
	t.Parallel()
	checkParser(t, Size, map[string]int64{
		"10GiB": 10 << 30, "64MB": 64e6, "64Mi": 64 << 20, "1.5GiB": 3 << 29, "64 mib": 64 << 20, "64M": 64e6, "1TiB": 1 << 40,
		"0": 0, "0MB": 0, "1024": 1024, "512B": 512, "1e6": 1e6, "0x1F": 31, "0xab": 0xab, "1 000 kB": 1e6,
	}, map[error][]string{
		ErrAmbiguous: {"1.500GB", "1,024MiB", "500.000"},
		ErrFraction:  {"0.5", "0.5B", "0.0001kB"},
		ErrRange:     {"8EiB", "100000PB"},
		ErrSyntax:    {"", "MiB", "1,5GiB", "-1MiB", "64 floppies"},
	})
}

func TestCanonicalConvertsSizesToBytesOfTheTargetType(t *testing.T) {
	t.Parallel()
	canonicalFor := func(of reflect.Type) func(string) (string, error) {
		return func(text string) (string, error) { return Canonical(text, of, true) }
	}
	checkParser(t, canonicalFor(reflect.TypeFor[float64]()), map[string]string{"36.5": "36.5", "1.5KiB": "1536"}, map[error][]string{ErrSyntax: {"big"}})
	checkParser(t, canonicalFor(reflect.TypeFor[int64]()), map[string]string{"1.5KiB": "1536"}, map[error][]string{ErrFraction: {"36.5"}})
}

func TestBoolAndChoiceAcceptCommonSpellings(t *testing.T) {
	t.Parallel()
	checkParser(t, Bool, map[string]bool{"true": true, "Yes": true, "ON": true, "1": true, "FALSE": false, "no": false, "off": false},
		map[error][]string{ErrSyntax: {"", "maybe", "2"}})
	checkParser(t, func(text string) (string, error) { return Choice(text, "FAIL_CLOSED", "FAIL_OPEN") },
		map[string]string{"FAIL_OPEN": "FAIL_OPEN", "fail-open": "FAIL_OPEN", "Fail closed": "FAIL_CLOSED"},
		map[error][]string{ErrSyntax: {"", "OPEN", "failopen"}})
}
