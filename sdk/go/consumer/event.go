package consumer

import (
	"errors"
	"fmt"
	"strings"

	"github.com/warifu/warifu/sdk/go/internal/identity"
)

// dueField ends a parked copy's HeaderIdentity, and repeats its HeaderRetryAt. Earlier SDK
// versions rewrite only the latter, so a producer's header that they copied does not match.
const dueField = "&due="

var errIdentityLost = errors.New("the parked copy does not have its original event ID, so the handler did not run; " +
	"publish the message again only if its effect did not happen")

// identify sets j.identity. A copy has a new sequence, offset and timestamp, so it takes
// the identity from its header. Producers can write to the source, so the header counts
// only in the parking destination.
func (j *job) identify() (Reason, error) {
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

// readIdentity fills in what j.identity lacks with the configured functions.
func (j *job) readIdentity() (reason Reason, err error) {
	defer func() { j.guard.observe(err == nil) }()
	defer recoverTo(&err)
	i := &j.identity
	reason = ReasonNoID
	if i.ID == "" {
		id, err := j.cfg.ID(&j.Message)
		if err == nil {
			err = identity.CheckID(id)
		}
		if err != nil {
			return reason, err
		}
		i.ID = id
	}
	reason = ReasonInvalid
	if i.Digests, err = j.cfg.Digests(&j.Message); err == nil && j.cfg.Time != nil {
		i.Time, err = j.cfg.Time(&j.Message)
	}
	i.Complete = err == nil
	return reason, err
}

// warnIfRenamed reports a copy that has returned to the source and has another ID there.
func (j *job) warnIfRenamed() {
	header := j.Message.Headers[HeaderIdentity]
	if j.Parked || header == "" {
		return
	}
	if original, err := identity.Decode(header); err == nil && original.ID != "" && original.ID != j.identity.ID {
		j.cfg.Logger.Warn("warifu: a copy in the source has a new event ID", "fix", "move copies to the parking destination")
	}
}

// dependsOnRaw reports whether source needs Message.Raw, which has the broker-assigned values, to return id.
func dependsOnRaw(source IDSource, m Message, id string) (depends bool) {
	defer func() { depends = recover() != nil || depends }()
	m.Raw = nil
	without, err := source(&m)
	return err != nil || without != id
}
