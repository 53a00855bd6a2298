package sqlstore

import (
	"fmt"
	"strconv"
	"strings"
)

// Dialect is the kind of database. The dialects share most SQL, and differ in their transaction
// protocol and a few statements and settings.
type Dialect string

// The dialects. The values are also the suffixes of dialect-specific SQL files.
const (
	Cockroach Dialect = "cockroach"
	Postgres  Dialect = "postgres"
)

// Isolation is a transaction isolation level.
type Isolation string

// The isolation levels that the store runs under.
const (
	ReadCommitted Isolation = "read committed"
	Serializable  Isolation = "serializable"
)

// The oldest supported versions. The SQL is checked with CockroachDB 25.2's parser. Do not lower
// that minimum below 25.1: earlier versions may plan an insert's uniqueness check as a full scan
// while a table is small.
const (
	CockroachMajorMin = 25
	CockroachMinorMin = 2
	PostgresMajorMin  = 15
)

func (d Dialect) isolation(c Isolation) Isolation {
	switch {
	case c != "":
		return c
	case d == Cockroach:
		return Serializable
	}
	return ReadCommitted
}

// Supported reports whether a URL names a database for this package.
func Supported(url string) bool {
	_, _, err := parseURL(url)
	return err == nil
}

// parseURL returns a URL's dialect, and the URL with the scheme that pgx expects.
func parseURL(url string) (Dialect, string, error) {
	scheme, rest, ok := strings.Cut(url, "://")
	if !ok {
		return "", "", fmt.Errorf("sqlstore: the store URL must start with cockroach:// or postgres://")
	}
	switch scheme {
	case "cockroach", "cockroachdb":
		return Cockroach, "postgres://" + rest, nil
	case "postgres", "postgresql":
		return Postgres, "postgres://" + rest, nil
	}
	return "", "", fmt.Errorf("sqlstore: unsupported scheme %q; use cockroach or postgres", scheme)
}

type version struct{ major, minor int }

// atLeast reports whether v is w or newer. An unparsable version passes, because it probably comes
// from a newer release with a different format.
func (v version) atLeast(w version) bool {
	if v == (version{}) {
		return true
	}
	return v.major > w.major || v.major == w.major && v.minor >= w.minor
}

// parseVersion finds the first dotted number in a version string, such as "CockroachDB CCL v25.2.1
// (…)" or "15.18 (Debian 15.18-1)".
func parseVersion(text string) version {
	for word := range strings.FieldsSeq(text) {
		parts := strings.SplitN(strings.TrimLeft(word, "v"), ".", 3)
		if len(parts) < 2 {
			continue
		}
		major, err1 := strconv.Atoi(parts[0])
		minor, err2 := strconv.Atoi(leadingDigits(parts[1]))
		if err1 == nil && err2 == nil {
			return version{major, minor}
		}
	}
	return version{}
}

// leadingDigits returns the numeric prefix of s, such as "0" for "0devel".
func leadingDigits(s string) string {
	if i := strings.IndexFunc(s, func(r rune) bool { return r < '0' || r > '9' }); i >= 0 {
		return s[:i]
	}
	return s
}

// DialectOf returns the dialect that a URL names.
func DialectOf(url string) (Dialect, error) {
	dialect, _, err := parseURL(url)
	return dialect, err
}
