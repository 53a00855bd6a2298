package console

import (
	"bytes"
	"encoding/json"
	"fmt"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

const (
	// rotateEvery is when a session that goes on is given another token. The one before
	// is good until the other has come back, and rotateGrace more, for calls that are
	// under way: an answer that is lost signs nobody out. One that does not come back
	// within rotateGrace is given once more.
	rotateEvery = time.Hour
	rotateGrace = time.Minute
)

// sessionRecord is one session, as its note says it. Times are the store's: servers' clocks differ.
type sessionRecord struct {
	KeyID string `json:"key"`
	// Group is what somebody who signed on has the key's rights by, and Person who they
	// are; "": who has the key itself.
	Group   string     `json:"group,omitempty"`
	Person  string     `json:"person,omitempty"`
	Created claim.Time `json:"created"`

	Token  []byte     `json:"token"` // the sum of the token
	Issued claim.Time `json:"made"`  // when it was
	// Next is the sum of a token that was given out and has not come back yet.
	Next    []byte     `json:"next,omitempty"`
	Offered claim.Time `json:"offered,omitempty"`
	// Previous is the sum of the token before, and Over when that is over.
	Previous      []byte     `json:"former,omitempty"`
	PreviousUntil claim.Time `json:"over,omitempty"`
}

// accepts reports whether a token is good for the session.
func (h *sessionRecord) accepts(t *token, now claim.Time) bool {
	return bytes.Equal(h.Token, t.sum[:]) || bytes.Equal(h.Next, t.sum[:]) || bytes.Equal(h.Previous, t.sum[:]) && now < h.PreviousUntil
}

// promoteNext has the token that was given out last take the place of the one before.
func (h sessionRecord) promoteNext(now claim.Time) sessionRecord {
	h.Previous, h.PreviousUntil = h.Token, now.Add(rotateGrace)
	h.Token, h.Issued = h.Next, h.Offered
	h.Next, h.Offered = nil, 0
	return h
}

// rotationDue reports whether the session is to be given another token.
func (h *sessionRecord) rotationDue(now claim.Time) bool {
	return now.Sub(h.Issued) >= rotateEvery && (h.Next == nil || now.Sub(h.Offered) >= rotateGrace)
}

// cachedSession is what this server knows of a session.
type cachedSession struct {
	sessionRecord
	doc            []byte        // as the note has it
	clockOffset    time.Duration // how far the store's clock was ahead of this server's
	expires        time.Time     // when the note is over, and ends when the session is at the latest; this server's time
	absoluteExpiry time.Time

	loadedAt  time.Time // when it was found
	triedAt   time.Time // when it was last looked for
	renewedAt time.Time
}

// decodeSession reads a note; errOver where the session is over.
func decodeSession(n *registry.Note, clockOffset, absolute time.Duration, now time.Time) (r cachedSession, err error) {
	if err := json.Unmarshal(n.Doc, &r.sessionRecord); err != nil {
		return r, fmt.Errorf("%w: cannot decode the stored session: %w", errSessionEnded, err)
	}
	r.doc, r.clockOffset, r.loadedAt, r.triedAt = n.Doc, clockOffset, now, now
	r.absoluteExpiry = r.Created.Add(absolute).Std().Add(-clockOffset)
	// Another server may have renewed what it did not know to be over.
	if r.expires = n.Until.Std().Add(-clockOffset); r.absoluteExpiry.Before(r.expires) {
		r.expires = r.absoluteExpiry
	}
	if !now.Before(r.expires) {
		return r, errSessionEnded
	}
	return r, nil
}

// valid reports whether a token is good by what is known.
func (r *cachedSession) valid(t *token, now time.Time) bool {
	return r.doc != nil && r.accepts(t, r.storeTime(now)) && now.Before(r.expires)
}

// storeTime is the store's time at now.
func (r *cachedSession) storeTime(now time.Time) claim.Time {
	return claim.FromTime(now.Add(r.clockOffset))
}
