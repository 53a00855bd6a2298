package inbox

import (
	"time"
	"unicode/utf8"

	"github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/validate"
)

// These limits match the server's, so that a consumer can switch between the inbox and the server.
const (
	contentTypeCharsMax = 255
	metadataEntriesMax  = 16
	metadataBytesMax    = 4 << 10
)

func checkEvent(e *warifu.Event) error {
	switch {
	case !validate.IsName(e.Consumer):
		return validate.FieldError("consumer", validate.NameLimit)
	case validate.EventID(e.ID) != nil:
		return validate.FieldError("event_id", validate.EventIDLimit)
	}
	return validate.Digests(e.Digests)
}

// checkTime returns nil if an event without a record may be treated as new. It returns ErrTooOld if
// the record may have expired, and ErrInvalid if eventTime is in the future.
func checkTime(eventTime, now time.Time, retention time.Duration) error {
	switch {
	case eventTime.IsZero():
		return nil
	case eventTime.After(now.Add(validate.EventTimeSkewMax)):
		return validate.FieldError("event_time", "at most 5 minutes in the future")
	case !eventTime.After(now.Add(-retention).Add(validate.EventTimeSkewMax)):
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
		return validate.FieldError("outcome", "SUCCEEDED or REJECTED")
	case utf8.RuneCountInString(c.ContentType) > contentTypeCharsMax:
		return validate.FieldError("content_type", "at most 255 characters")
	case len(c.Metadata) > metadataEntriesMax || size > metadataBytesMax:
		return validate.FieldError("metadata", "at most 16 entries and 4 KiB in total")
	}
	return nil
}
