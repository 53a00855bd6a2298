package consumer

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"github.com/warifu/warifu/sdk/go/internal/identity"
	"github.com/warifu/warifu/sdk/go/internal/validate"
)

// A message's identity is its event ID, digests and event time. To park or dead-letter a message,
// the consumer publishes a copy. The copy gets a new offset and timestamp, which would change an
// identity derived from them, so HeaderIdentity carries the original identity.

// dueField marks a HeaderIdentity as written by the consumer. When the consumer parks a message, it
// ends that header with dueField and the value of the copy's HeaderRetryAt. A stored copy whose
// header lacks the matching value may hold whatever the producer put there.
const dueField = "&due="

var errIdentityLost = errors.New("the copy does not have its original event ID, so the handler did not run; " +
	"publish the message again only if its effect did not happen")

// identify sets j.identity. For a parked copy, it uses HeaderIdentity. It ignores that header on
// messages from the source queue, where a producer could have set it.
func (j *job) identify() (Reason, error) {
	if j.Unreadable != nil {
		return ReasonInvalid, j.Unreadable
	}
	if j.DeadLetters {
		reason, err := j.identifyDeadLetter()
		if err == nil && j.Message.Header(HeaderReason) == string(ReasonMismatch) { // a stored dead letter may be at a reused position
			err = j.addEntryDigest()
		}
		return reason, err
	}
	if !j.Parked {
		reason, err := j.readIdentity()
		if err == nil {
			err = j.addEntryDigest()
		}
		return reason, err
	}
	return j.identifyParked()
}

func (j *job) identifyParked() (Reason, error) {
	m := &j.Message
	header, due, _ := strings.Cut(m.Header(HeaderIdentity), dueField)
	inDoubt := m.Header(HeaderReason) == string(ReasonInDoubt)
	if header == "" || inDoubt && due != m.Header(HeaderRetryAt) {
		reason, err := j.readIdentity()
		if err == nil && inDoubt {
			err = j.requireRecordIfRaw()
		}
		return reason, err
	}
	var err error
	if j.identity, err = identity.Decode(header); err != nil {
		return ReasonNoID, fmt.Errorf("%w (header %s: %w)", errIdentityLost, HeaderIdentity, err)
	}
	if j.identity.Complete {
		return "", nil
	}
	// The ID function may have been unavailable when the message was parked, after an earlier delivery ran.
	parkedWithoutID := j.identity.ID == ""
	reason, err := j.readIdentity()
	if err == nil && parkedWithoutID {
		err = j.requireRecordIfRaw()
	}
	return reason, err
}

// parkedHeader returns the HeaderIdentity of a parked copy, or "" unless a consumer has written it.
func (j *job) parkedHeader() string {
	if header, due, _ := strings.Cut(j.Message.Header(HeaderIdentity), dueField); j.Parked && due == j.Message.Header(HeaderRetryAt) {
		return header
	}
	return ""
}

// identifyDeadLetter recomputes the identity with Config.ID, Digests and Time, because the user may
// have corrected those functions since the message failed. It uses HeaderIdentity instead if they
// fail, or if they read a value that differs in the copy, such as the offset. The header can be
// missing: a message that the broker itself dead-lettered has only the producer's headers.
func (j *job) identifyDeadLetter() (Reason, error) {
	reason, err := j.readIdentity()
	if isUnavailable(err) || err == nil && j.portable() {
		return reason, err
	}
	header, _, _ := strings.Cut(j.Message.Header(HeaderIdentity), dueField)
	original, invalid := identity.Decode(header)
	if invalid != nil {
		if err == nil {
			err = j.requireRecordIfRaw()
		}
		return reason, err
	}
	if j.identity = original; original.Complete {
		return "", nil
	}
	return j.readIdentity()
}

func (j *job) readIdentity() (Reason, error) {
	reason, err := j.cfg.complete(&j.identity, &j.Message)
	if err == nil || !isUnavailable(err) && !j.Message.Tombstone {
		j.guard.observe(err == nil)
	}
	return reason, err
}

// complete fills in the missing parts of i with Config.ID, Digests and Time.
func (c *Config) complete(i *identity.Identity, m *Message) (reason Reason, err error) {
	defer recoverTo(&err)
	reason = ReasonNoID
	if i.ID == "" {
		id, err := c.ID(m)
		if err == nil {
			err = validate.EventID(id)
		}
		if err != nil {
			return reason, err
		}
		i.ID = id
	}
	reason = ReasonInvalid
	if i.Digests, err = c.Digests(m); err == nil && c.Time != nil {
		i.Time, err = c.Time(m)
	}
	i.Complete = err == nil
	return reason, err
}

// portable reports whether a copy would get the same identity without HeaderIdentity.
func (j *job) portable() bool {
	var copied identity.Identity
	_, _ = j.cfg.complete(&copied, withoutOrigin(j.Message)) // an error leaves the identity incomplete, which the comparison detects
	return copied.Encode() == j.identity.Encode()
}

// withoutOrigin simulates a copy of m. It drops the broker-assigned values in Raw, and replaces a
// missing topic with a placeholder.
func withoutOrigin(m Message) *Message {
	m.Raw, m.Topic = nil, cmp.Or(m.Topic, "unknown")
	return &m
}

// warnIfRenamed warns if a parked or dead-lettered copy was moved back to the source queue and got
// a different event ID there.
func (j *job) warnIfRenamed() {
	header := j.Message.Headers[HeaderIdentity]
	if j.Parked || j.DeadLetters || header == "" {
		return
	}
	if original, err := identity.Decode(header); err == nil && original.ID != "" && original.ID != j.identity.ID {
		j.log().Warn("warifu: a copy in the source has a new event ID", "fix", "replay dead letters with Consumer.Replay")
	}
}

// requireRecordIfRaw sets Message.needsRecord if the event ID comes from a broker-assigned value, like
// an offset. It fails only if the ID function is unavailable.
func (j *job) requireRecordIfRaw() error {
	without, err := j.cfg.callID(withoutOrigin(j.Message))
	if j.Message.needsRecord = err != nil || without != j.identity.ID; isUnavailable(err) {
		return err
	}
	return nil
}

func (c *Config) callID(m *Message) (_ string, err error) {
	defer recoverTo(&err)
	return c.ID(m)
}
