package inbox

import (
	"encoding/hex"
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/warifu/warifu/sdk/go"
)

// The limits of the service hold here too, so that an event can move from one to
// the other.
const (
	eventIDMax  = 512
	digestsMax  = 8
	schemeMax   = 64
	digestMax   = 64
	contentMax  = 255
	metadataMax = 16
	metadataSum = 4 << 10
	// skew is how far the clock of whoever makes events may be off.
	skew = 5 * time.Minute
)

var word = regexp.MustCompile(`^[A-Za-z0-9._/-]{1,128}$`)

// invalid is an error of the caller's, in the words of the service.
func invalid(field, limit string) error {
	return fmt.Errorf("%w: field %s must be %s", warifu.ErrInvalid, field, limit)
}

func checkEvent(e *warifu.Event) error {
	switch {
	case !word.MatchString(e.Consumer):
		return invalid("consumer", "1-128 characters of [A-Za-z0-9._/-]")
	case e.ID == "" || len(e.ID) > eventIDMax || !utf8.ValidString(e.ID) || strings.ContainsRune(e.ID, 0):
		return invalid("event_id", "1-512 bytes of UTF-8 without NUL")
	case len(e.Digests) > digestsMax:
		return invalid("digests", "at most 8 digests")
	}
	seen := map[string]bool{}
	for _, d := range e.Digests {
		switch {
		case d.Scheme == "" || utf8.RuneCountInString(d.Scheme) > schemeMax || !utf8.ValidString(d.Scheme) || strings.ContainsRune(d.Scheme, 0):
			return invalid("digests.scheme", "1-64 characters of UTF-8 without NUL")
		case len(d.Value) == 0 || len(d.Value) > digestMax:
			return invalid("digests.value", "1-64 bytes")
		case seen[d.Scheme]:
			return invalid("digests", "unique by scheme")
		}
		seen[d.Scheme] = true
	}
	return nil
}

// checkTime says whether an event that nothing is known of may count as new:
// records are kept for as long as kept.
func checkTime(made, now time.Time, kept time.Duration) error {
	switch {
	case made.IsZero():
		return nil
	case made.After(now.Add(skew)):
		return invalid("event_time", "at most 5 minutes in the future")
	case !made.After(now.Add(-kept).Add(skew)):
		return warifu.ErrTooOld
	}
	return nil
}

func checkCompletion(c *warifu.Completion) error {
	size := 0
	for k, v := range c.Metadata {
		size += len(k) + len(v)
	}
	switch {
	case c.Outcome != warifu.NoOutcome && c.Outcome != warifu.Succeeded && c.Outcome != warifu.Rejected:
		return invalid("outcome", "SUCCEEDED or REJECTED")
	case utf8.RuneCountInString(c.ContentType) > contentMax:
		return invalid("content_type", "at most 255 characters")
	case len(c.Metadata) > metadataMax || size > metadataSum:
		return invalid("metadata", "at most 16 entries and 4 KiB in total")
	}
	return nil
}

// encodeDigests writes a JSON object from scheme to hex, which people can read.
func encodeDigests(digests []warifu.Digest) (string, error) {
	byScheme := make(map[string]string, len(digests))
	for _, d := range digests {
		byScheme[d.Scheme] = hex.EncodeToString(d.Value)
	}
	text, err := json.Marshal(byScheme)
	return string(text), err
}

// agree says whether an event is the one that was stored: some common scheme
// agrees and none differs, or neither side has any.
func agree(stored string, given []warifu.Digest) (bool, error) {
	var kept map[string]string
	if err := json.Unmarshal([]byte(stored), &kept); err != nil {
		return false, fmt.Errorf("decode the record's digests: %w", err)
	}
	common := 0
	for _, d := range given {
		value, ok := kept[d.Scheme]
		if !ok {
			continue
		}
		if value != hex.EncodeToString(d.Value) {
			return false, nil
		}
		common++
	}
	return common > 0 || len(kept) == 0 && len(given) == 0, nil
}
