package console

import (
	"bytes"
	"encoding/json"
	"fmt"
	"time"

	"github.com/warifu/warifu/server/internal/session"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

const (
	// rotateEvery is the age at which a session's token is replaced. The old token stays valid
	// until the browser uses the new one, so a lost response does not end the session. rotateGrace
	// is how much longer the old token then works, for calls in flight. It is also how long a new
	// token may go unused before the server issues another.
	rotateEvery = time.Hour
	rotateGrace = time.Minute
)

// sessionRecord is a console session as stored in a registry.Note, a small document with an expiry.
// It uses store time, because server clocks differ.
type sessionRecord struct {
	session.Owner
	Check membershipCheck `json:"check,omitzero"`

	Token  []byte     `json:"token"` // hash of the current token
	Issued claim.Time `json:"made"`
	// Next is the hash of a replacement token that the browser has not used yet.
	Next    []byte     `json:"next,omitempty"`
	Offered claim.Time `json:"offered,omitempty"`
	// Previous is the hash of the replaced token.
	Previous      []byte     `json:"former,omitempty"`
	PreviousUntil claim.Time `json:"over,omitempty"`
}

func (r *sessionRecord) accepts(t *token, now claim.Time) bool {
	return bytes.Equal(r.Token, t.sum[:]) || bytes.Equal(r.Next, t.sum[:]) || bytes.Equal(r.Previous, t.sum[:]) && now < r.PreviousUntil
}

// promoteNext makes the replacement token current.
func (r sessionRecord) promoteNext(now claim.Time) sessionRecord {
	r.Previous, r.PreviousUntil = r.Token, now.Add(rotateGrace)
	r.Token, r.Issued = r.Next, r.Offered
	r.Next, r.Offered = nil, 0
	return r
}

func (r *sessionRecord) rotationDue(now claim.Time) bool {
	return now.Sub(r.Issued) >= rotateEvery && (r.Next == nil || now.Sub(r.Offered) >= rotateGrace)
}

// cachedSession is this server's copy of a session. Its time.Time fields use the local clock.
type cachedSession struct {
	sessionRecord
	name           string        // of the note
	doc            []byte        // the stored encoding, for compare-and-swap
	clockOffset    time.Duration // store time minus local time
	expires        time.Time     // the idle timeout or absoluteExpiry, whichever comes first
	absoluteExpiry time.Time

	loadedAt  time.Time // last successful load
	triedAt   time.Time // last attempt to load
	renewedAt time.Time
}

// decodeSession returns errSessionEnded if the note is invalid or the session has expired.
func decodeSession(n *registry.Note, clockOffset, absolute time.Duration, now time.Time) (r cachedSession, err error) {
	if err := json.Unmarshal(n.Doc, &r.sessionRecord); err != nil {
		return r, fmt.Errorf("%w: cannot decode the stored session: %w", errSessionEnded, err)
	}
	r.name, r.doc, r.clockOffset, r.loadedAt, r.triedAt = n.Name, n.Doc, clockOffset, now, now
	r.absoluteExpiry = r.Created.Add(absolute).Std().Add(-clockOffset)
	// Another server may have renewed the note beyond the absolute expiry.
	if r.expires = n.Until.Std().Add(-clockOffset); r.absoluteExpiry.Before(r.expires) {
		r.expires = r.absoluteExpiry
	}
	if !now.Before(r.expires) {
		return r, errSessionEnded
	}
	return r, nil
}

// valid reports whether the session accepts t and has not expired.
func (s *cachedSession) valid(t *token, now time.Time) bool {
	return s.doc != nil && s.accepts(t, s.storeTime(now)) && now.Before(s.expires)
}

func (s *cachedSession) storeTime(now time.Time) claim.Time {
	return claim.FromTime(now.Add(s.clockOffset))
}
