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

// held is one session, as its note says it. Times are the store's: servers' clocks differ.
type held struct {
	KeyID string `json:"key"`
	// Group is what somebody who signed on has the key's rights by, and Person who they
	// are; "": who has the key itself.
	Group   string     `json:"group,omitempty"`
	Person  string     `json:"person,omitempty"`
	Created claim.Time `json:"created"`

	Token []byte     `json:"token"` // the sum of the token
	Made  claim.Time `json:"made"`  // when it was
	// Next is the sum of a token that was given out and has not come back yet.
	Next    []byte     `json:"next,omitempty"`
	Offered claim.Time `json:"offered,omitempty"`
	// Former is the sum of the token before, and Over when that is over.
	Former []byte     `json:"former,omitempty"`
	Over   claim.Time `json:"over,omitempty"`
}

// has reports whether a token is good for the session.
func (h *held) has(t *token, now claim.Time) bool {
	return bytes.Equal(h.Token, t.sum[:]) || bytes.Equal(h.Next, t.sum[:]) || bytes.Equal(h.Former, t.sum[:]) && now < h.Over
}

// arrived has the token that was given out last take the place of the one before.
func (h held) arrived(now claim.Time) held {
	h.Former, h.Over = h.Token, now.Add(rotateGrace)
	h.Token, h.Made = h.Next, h.Offered
	h.Next, h.Offered = nil, 0
	return h
}

// due reports whether the session is to be given another token.
func (h *held) due(now claim.Time) bool {
	return now.Sub(h.Made) >= rotateEvery && (h.Next == nil || now.Sub(h.Offered) >= rotateGrace)
}

// remembered is what this server knows of a session.
type remembered struct {
	held
	doc   []byte        // as the note has it
	ahead time.Duration // how far the store's clock was ahead of this server's
	until time.Time     // when the note is over, and ends when the session is at the latest; this server's time
	ends  time.Time

	looked  time.Time // when it was found
	asked   time.Time // when it was last looked for
	touched time.Time
}

// recollect reads a note; errOver where the session is over.
func recollect(n *registry.Note, ahead, absolute time.Duration, now time.Time) (r remembered, err error) {
	if err := json.Unmarshal(n.Doc, &r.held); err != nil {
		return r, fmt.Errorf("%w: cannot decode the stored session: %w", errOver, err)
	}
	r.doc, r.ahead, r.looked, r.asked = n.Doc, ahead, now, now
	r.ends = r.Created.Add(absolute).Std().Add(-ahead)
	// Another server may have renewed what it did not know to be over.
	if r.until = n.Until.Std().Add(-ahead); r.ends.Before(r.until) {
		r.until = r.ends
	}
	if !now.Before(r.until) {
		return r, errOver
	}
	return r, nil
}

// lives reports whether a token is good by what is known.
func (r *remembered) lives(t *token, now time.Time) bool {
	return r.doc != nil && r.has(t, r.store(now)) && now.Before(r.until)
}

// store is the store's time at now.
func (r *remembered) store(now time.Time) claim.Time { return claim.FromTime(now.Add(r.ahead)) }
