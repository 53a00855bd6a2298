// Package validate applies the server's limits on names, event IDs and digests. The consumer
// loop, inbox and outbox share it, so an event that is valid for one is valid for all.
package validate

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	warifu "github.com/warifu/warifu/sdk/go"
)

// The limits, as error messages state them.
const (
	NameLimit    = "1-128 characters of [A-Za-z0-9._/-]"
	EventIDLimit = "1-512 bytes of UTF-8 without NUL"
)

// EventIDBytesMax is the maximum length of an event ID.
const EventIDBytesMax = 512

// EventTimeSkewMax is the clock error allowed for the producer of an event.
const EventTimeSkewMax = 5 * time.Minute

const (
	digestsMax     = 8
	schemeCharsMax = 64
	digestBytesMax = 64
)

var namePattern = regexp.MustCompile(`^[A-Za-z0-9._/-]{1,128}$`)

// IsName reports whether s is a valid consumer or tenant name.
func IsName(s string) bool { return namePattern.MatchString(s) }

// IsText reports whether s is UTF-8 without NUL, which every supported database can store.
func IsText(s string) bool { return utf8.ValidString(s) && !strings.ContainsRune(s, 0) }

// EventID returns an error if the server would reject id.
func EventID(id string) error {
	if id == "" || len(id) > EventIDBytesMax || !IsText(id) {
		return fmt.Errorf("the event ID must be %s", EventIDLimit)
	}
	return nil
}

// Digests returns a [FieldError] if the server would reject digests.
func Digests(digests []warifu.Digest) error {
	if len(digests) > digestsMax {
		return FieldError("digests", "at most 8 digests")
	}
	for i, d := range digests {
		switch {
		case d.Scheme == "" || utf8.RuneCountInString(d.Scheme) > schemeCharsMax || !IsText(d.Scheme):
			return FieldError("digests.scheme", "1-64 characters of UTF-8 without NUL")
		case len(d.Value) == 0 || len(d.Value) > digestBytesMax:
			return FieldError("digests.value", "1-64 bytes")
		case slices.ContainsFunc(digests[:i], func(earlier warifu.Digest) bool { return earlier.Scheme == d.Scheme }):
			return FieldError("digests", "unique by scheme")
		}
	}
	return nil
}

// FieldError returns an error that matches [warifu.ErrInvalid] and is worded like the server's.
func FieldError(field, limit string) error {
	return fmt.Errorf("%w: field %s must be %s", warifu.ErrInvalid, field, limit)
}
