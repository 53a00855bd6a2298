package input

import (
	"math"
	"math/big"
	"regexp"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize"
)

var (
	// A number such as 1,500 or 1.500 is ambiguous: the separator groups thousands in some
	// countries and starts a fraction in others.
	ambiguous = regexp.MustCompile(`^[+-]?[1-9]\d{0,2}[.,]\d{3}$`)
	grouped   = regexp.MustCompile(`^[+-]?[1-9]\d{0,2}((,\d{3}){2,}|(\.\d{3}){2,}|( \d{3})+|('\d{3})+)$`)
	// The exponent is limited to three digits, because big.Rat computes the full value in memory.
	decimal   = regexp.MustCompile(`^[+-]?(\d+\.?\d*|\.\d+)([eE][+-]?\d{1,3})?$`)
	prefixed  = regexp.MustCompile(`^[+-]?0([xX][[:xdigit:]]+|[oO][0-7]+|[bB][01]+)$`)
	withUnit  = regexp.MustCompile(`^([\d.,_' ]*[\d.]) *([A-Za-z]+)$`)
	separator = strings.NewReplacer(",", "", ".", "", " ", "", "'", "")
)

const numberBytesMax = 400

// digits removes digit grouping from a number.
func digits(text string) string {
	number := strings.ReplaceAll(clean(text), "_", "")
	if grouped.MatchString(number) {
		return separator.Replace(number)
	}
	return number
}

func ambiguousError(text, number string) error {
	fraction := strings.TrimSuffix(strings.TrimRight(strings.Replace(number, ",", ".", 1), "0"), ".")
	if ambiguous.MatchString(fraction) {
		fraction += "0"
	}
	return errorf(ErrAmbiguous, "%q is ambiguous: write %s or %s", text, separator.Replace(number), fraction)
}

func integer(text string) (*big.Int, error) {
	number := digits(text)
	if ambiguous.MatchString(number) {
		return nil, errorf(ErrAmbiguous, "%q is ambiguous: write a whole number without a separator, such as %s", text, separator.Replace(number))
	}
	if len(number) <= numberBytesMax && (decimal.MatchString(number) || prefixed.MatchString(number)) {
		if r, ok := new(big.Rat).SetString(number); ok && r.IsInt() {
			return r.Num(), nil
		}
		return nil, errorf(ErrFraction, "%q is not a whole number", text)
	}
	return nil, errorf(ErrSyntax, "%q is not a whole number", text)
}

// Int parses a whole number that fits a signed integer of the given size. It accepts
// 1e6, 1_000_000 and 1,000,000, and rejects 500.000 as ambiguous.
func Int(text string, bits int) (int64, error) {
	n, err := integer(text)
	if err != nil {
		return 0, err
	}
	limit := int64(math.MaxInt64) >> (64 - bits)
	if !n.IsInt64() || n.Int64() > limit || n.Int64() < -limit-1 {
		return 0, errorf(ErrRange, "%q is out of range; the maximum is %d", text, limit)
	}
	return n.Int64(), nil
}

// Uint is Int for unsigned integers.
func Uint(text string, bits int) (uint64, error) {
	n, err := integer(text)
	if err != nil {
		return 0, err
	}
	limit := uint64(math.MaxUint64) >> (64 - bits)
	if !n.IsUint64() || n.Uint64() > limit {
		return 0, errorf(ErrRange, "%q must be between 0 and %d", text, limit)
	}
	return n.Uint64(), nil
}

// Float parses a finite number. A single point is always a decimal point.
func Float(text string) (float64, error) {
	number := digits(text)
	if ambiguous.MatchString(number) && strings.Contains(number, ",") {
		return 0, ambiguousError(text, number)
	}
	v, err := strconv.ParseFloat(number, 64)
	if err != nil || !decimal.MatchString(number) {
		return 0, errorf(ErrSyntax, "%q is not a number such as 1500 or 0.25", text)
	}
	return v, nil
}

// Size parses a number of bytes with an optional unit. KiB, MiB, Ki, Mi and so on are
// powers of 1024; kB, MB, k, M and so on are powers of 1000.
func Size(text string) (int64, error) {
	parts := withUnit.FindStringSubmatch(clean(text))
	switch {
	case parts == nil || prefixed.MatchString(parts[0]):
		return Int(text, 64)
	case strings.EqualFold(parts[2], "B"):
		return Int(parts[1], 64)
	}
	number := digits(parts[1])
	if ambiguous.MatchString(number) {
		return 0, ambiguousError(text, number)
	}
	// Check the unit and the number separately: humanize ignores commas, and would read 1,5GiB as
	// 15GiB.
	if _, err := humanize.ParseBytes("1" + parts[2]); err != nil || !decimal.MatchString(number) {
		return 0, errorf(ErrSyntax, "%q is not a size such as 64MiB, 1.5GiB or 500MB", text)
	}
	n, err := humanize.ParseBytes(number + parts[2])
	if err != nil || n > math.MaxInt64 {
		return 0, errorf(ErrRange, "%q must be less than 8 EiB", text)
	}
	if n == 0 && strings.Trim(number, "0.") != "" { // do not round down to 0, which often means "unlimited"
		return 0, errorf(ErrFraction, "%q is less than one byte", text)
	}
	return int64(n), nil
}
