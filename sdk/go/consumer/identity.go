package consumer

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"github.com/warifu/warifu/sdk/go/internal/identity"
	"github.com/warifu/warifu/sdk/go/internal/validate"
)

// dueField is the last field of a parked copy's HeaderIdentity, and repeats HeaderRetryAt. Earlier
// SDK versions park a message without rewriting HeaderIdentity. If the two values differ, that
// header may therefore come from a producer.
const dueField = "&due="

var errIdentityLost = errors.New("the copy does not have its original event ID, so the handler did not run; " +
	"publish the message again only if its effect did not happen")

// identify sets j.identity. A parked copy has a new sequence, offset and timestamp, so its identity
// comes from HeaderIdentity. That header is ignored on source messages, where a producer could have
// set it.
func (j *job) identify() (Reason, error) {
	if j.DeadLetters {
		return j.identifyDeadLetter()
	}
	if !j.Parked {
		return j.readIdentity()
	}
	m := &j.Message
	header, due, _ := strings.Cut(m.Header(HeaderIdentity), dueField)
	inDoubt := m.Header(HeaderReason) == string(ReasonInDoubt)
	if header == "" || inDoubt && due != m.Header(HeaderRetryAt) {
		reason, err := j.readIdentity()
		m.needsRecord = err == nil && inDoubt && dependsOnRaw(j.cfg.ID, *m, j.identity.ID)
		return reason, err
	}
	var err error
	if j.identity, err = identity.Decode(header); err != nil {
		return ReasonNoID, fmt.Errorf("%w (header %s: %w)", errIdentityLost, HeaderIdentity, err)
	}
	if j.identity.Complete {
		return "", nil
	}
	return j.readIdentity()
}

// identifyDeadLetter prefers the configured functions to HeaderIdentity. The functions may have
// been fixed since the failure, and a message that the broker dead-lettered has only the producer's
// headers.
func (j *job) identifyDeadLetter() (Reason, error) {
	reason, err := j.readIdentity()
	if err == nil && j.portable() {
		return "", nil
	}
	header, _, _ := strings.Cut(j.Message.Header(HeaderIdentity), dueField)
	original, invalid := identity.Decode(header)
	if invalid != nil {
		j.Message.needsRecord = err == nil && dependsOnRaw(j.cfg.ID, j.Message, j.identity.ID)
		return reason, err
	}
	if j.identity = original; original.Complete {
		return "", nil
	}
	return j.readIdentity()
}

func (j *job) readIdentity() (Reason, error) {
	reason, err := j.cfg.complete(&j.identity, &j.Message)
	j.guard.observe(err == nil)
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

// portable reports whether a copy without the loop's headers has the same identity.
func (j *job) portable() bool {
	var copied identity.Identity
	_, _ = j.cfg.complete(&copied, withoutOrigin(j.Message)) // an error leaves copied incomplete, which the comparison detects
	return copied.Encode() == j.identity.Encode()
}

// withoutOrigin simulates a copy of m. It drops the broker-assigned values in Raw, and replaces a
// missing topic with a placeholder.
func withoutOrigin(m Message) *Message {
	m.Raw, m.Topic = nil, cmp.Or(m.Topic, "unknown")
	return &m
}

// warnIfRenamed warns if a parked or dead-lettered copy was moved back to the source and got a
// different event ID there.
func (j *job) warnIfRenamed() {
	header := j.Message.Headers[HeaderIdentity]
	if j.Parked || j.DeadLetters || header == "" {
		return
	}
	if original, err := identity.Decode(header); err == nil && original.ID != "" && original.ID != j.identity.ID {
		j.log().Warn("warifu: a copy in the source has a new event ID", "fix", "replay dead letters with Consumer.Replay")
	}
}

// dependsOnRaw reports whether source derives id from a broker-assigned value in Message.Raw, such
// as an offset.
func dependsOnRaw(source IDSource, m Message, id string) (depends bool) {
	defer func() { depends = recover() != nil || depends }()
	without, err := source(withoutOrigin(m))
	return err != nil || without != id
}
