package console

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/warifu/warifu/server/internal/session"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/registry"
)

const (
	// Limits on the console sessions per user and per API key. Above a limit, the session that
	// expires first is evicted. People who sign in by entering the same API key count as one user.
	// The limit per key is below registry.NotesMax, the size of one registry read, so one read sees
	// all of a key's sessions.
	sessionsPerUserMax = 64
	sessionsPerKeyMax  = registry.NotesMax - 100
	// outageMax is how long a cached session stays usable while the store is unavailable, so that
	// operators can investigate the outage.
	outageMax      = 5 * time.Minute
	storeTimeout   = 5 * time.Second
	updateTriesMax = 4
)

// Notes is the part of registry.Registry that stores sessions.
type Notes interface {
	PutNote(ctx context.Context, name string, doc []byte, ttl time.Duration) error
	RenewNote(ctx context.Context, name string, ttl time.Duration) (n registry.Note, live bool, err error)
	SwapNote(ctx context.Context, name string, was, doc []byte, ttl time.Duration) (swapped bool, err error)
	DropNote(ctx context.Context, name string) error
	Notes(ctx context.Context, prefix string) (registry.Notes, error)
}

var (
	errSessionEnded   = errors.New("the session has expired or ended")
	errTooManySignIns = errors.New("too many sessions in a minute")
)

// sessions stores each session as a note, which is an expiring registry entry. The browser's cookie
// holds a token that is replaced (rotated) periodically, but the note keeps its name. Every update
// requires the note to exist, so an ended session cannot be revived.
type sessions struct {
	notes          Notes
	secrets        secrets
	idle, absolute time.Duration
	cache          sessionCache
}

// create stores a new session and returns its cookie value. Only the value's hash is stored.
func (s *sessions) create(ctx context.Context, owner *session.Owner, now time.Time) (r cachedSession, cookie string, err error) {
	record := sessionRecord{Owner: *owner}
	if !s.cache.allowSignIn(record.KeyID+"/"+record.Person, now) {
		return r, "", errTooManySignIns
	}
	all, err := s.notes.Notes(ctx, notePrefix+record.KeyID+"/")
	if err != nil {
		return r, "", fmt.Errorf("count the key's sessions: %w", err)
	}
	for _, name := range sessionsToEvict(all.Notes, record.Person) {
		if err := session.End(ctx, s.notes, name); err != nil {
			return r, "", fmt.Errorf("evict an old session: %w", err)
		}
	}
	id := make([]byte, sessionIDBytes)
	_, _ = rand.Read(id) // never returns an error
	t, cookie, ok := s.secrets.newToken(record.KeyID, id)
	if !ok { // the key has just been deleted
		return r, "", errSessionEnded
	}
	record.Created, record.Issued, record.Token = all.Now, all.Now, t.sum[:]
	doc, err := json.Marshal(record)
	if err != nil {
		return r, "", fmt.Errorf("encode session: %w", err)
	}
	ttl := max(min(s.idle, s.absolute), registry.NoteMin)
	if err := s.notes.PutNote(ctx, t.name, doc, ttl); err != nil {
		return r, "", fmt.Errorf("save session: %w", err)
	}
	n := registry.Note{Name: t.name, Doc: doc, Until: all.Now.Add(ttl)}
	if r, err = decodeSession(&n, all.Now.Std().Sub(now), s.absolute, now); err != nil {
		return r, "", err
	}
	r.renewedAt = now
	s.cache.put(t.name, r)
	return r, cookie, nil
}

// sessionsToEvict returns the sessions of an API key that must end before the given person starts
// another.
func sessionsToEvict(notes []registry.Note, person string) (names []string) {
	slices.SortFunc(notes, func(a, b registry.Note) int { return cmp.Compare(b.Until, a.Until) }) // latest expiry first
	all, own := 1, 1
	for i := range notes {
		var record sessionRecord
		if json.Unmarshal(notes[i].Doc, &record) == nil && record.Person == person {
			if own++; own > sessionsPerUserMax {
				names = append(names, notes[i].Name)
				continue
			}
		}
		if all++; all > sessionsPerKeyMax {
			names = append(names, notes[i].Name)
		}
	}
	return names
}

// use returns the token's session, errSessionEnded, or the store's error. Only an active user
// renews the session; the app's automatic polling does not.
func (s *sessions) use(ctx context.Context, t *token, now time.Time, active bool) (cachedSession, error) {
	cached, next := s.cache.get(t, now, active)
	if next == useCached {
		return cached, nil
	}
	if next == failFast {
		return cached, fmt.Errorf("the session lookup was already tried within the last %v: %w", reloadEvery, storage.ErrUnavailable)
	}
	found, err := s.load(ctx, t.name, &cached, now, next == reloadAndRenew)
	switch {
	case err == nil && found.accepts(t, found.storeTime(now)):
		s.cache.put(t.name, found)
		return found, nil
	case err == nil: // the token was rotated out
		s.cache.put(t.name, found)
		return cachedSession{}, errSessionEnded
	case errors.Is(err, errSessionEnded):
		s.cache.remove(t.name)
	case (errors.Is(err, storage.ErrUnavailable) || errors.Is(err, storage.ErrUnknown)) && cached.usable(t, now):
		return cached, nil
	}
	return cachedSession{}, err
}

// load reads the session from the store, even if the caller cancels. A session expires when it has
// been idle too long, and in any case at a fixed time, its absolute expiry. If renew is set, load
// extends the session, up to that fixed time. It takes that time from the cached copy, so the first
// load of a session cannot renew it.
func (s *sessions) load(ctx context.Context, name string, cached *cachedSession, now time.Time, renew bool) (found cachedSession, err error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), storeTimeout)
	defer cancel()
	if renew && cached.doc != nil && now.Before(cached.absoluteExpiry) {
		n, live, err := s.notes.RenewNote(ctx, name, max(min(s.idle, cached.absoluteExpiry.Sub(now)), registry.NoteMin))
		if err != nil {
			return found, fmt.Errorf("renew a session: %w", err)
		}
		if !live {
			return found, errSessionEnded
		}
		if found, err = decodeSession(&n, cached.clockOffset, s.absolute, now); err == nil {
			found.renewedAt = now
		}
		return found, err
	}
	all, err := s.notes.Notes(ctx, name)
	if err != nil {
		return found, fmt.Errorf("look up a session: %w", err)
	}
	if len(all.Notes) == 0 || all.Notes[0].Name != name {
		return found, errSessionEnded
	}
	found, err = decodeSession(&all.Notes[0], all.Now.Std().Sub(now), s.absolute, now)
	found.renewedAt = cached.renewedAt
	return found, err
}

// rotate issues a new token if the current one is old, which limits how long a stolen token is
// useful. The session switches to the new token only when the browser first sends it. rotate
// returns the new cookie value, or "" if the cookie stays.
func (s *sessions) rotate(ctx context.Context, t *token, r *cachedSession, now time.Time) (cookie string, err error) {
	at := r.storeTime(now)
	switch {
	case bytes.Equal(r.Next, t.sum[:]):
		return "", s.swap(ctx, t.name, r, r.promoteNext(at))
	case !bytes.Equal(r.Token, t.sum[:]) || !r.rotationDue(at):
		return "", nil
	}
	next, cookie, ok := s.secrets.newToken(t.keyID, t.session)
	if !ok {
		return "", errSessionEnded
	}
	record := r.sessionRecord
	record.Next, record.Offered = next.sum[:], at
	if err := s.swap(ctx, t.name, r, record); err != nil {
		return "", err
	}
	return cookie, nil
}

// confirmRotation switches the session to the token that rotate issued, if t is that token. Every
// RPC calls it. Otherwise the old token would stay valid until rotate runs again at the next page
// load, possibly hours later. It skips the write if the store has not responded recently.
func (s *sessions) confirmRotation(ctx context.Context, t *token, r *cachedSession, now time.Time) error {
	if !bytes.Equal(r.Next, t.sum[:]) || now.Sub(r.loadedAt).Abs() >= reloadEvery {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	if err := s.swap(ctx, t.name, r, r.promoteNext(r.storeTime(now))); !errors.Is(err, errConflict) {
		return err
	}
	return nil // a concurrent call confirmed the token or signed out
}

var errConflict = errors.New("the session was changed concurrently")

// swap stores the record if the session is unchanged since r was read, and then updates r.
func (s *sessions) swap(ctx context.Context, name string, r *cachedSession, record sessionRecord) error {
	doc, err := json.Marshal(record)
	if err != nil {
		return fmt.Errorf("encode session: %w", err)
	}
	swapped, err := s.notes.SwapNote(ctx, name, r.doc, doc, registry.NoteMin)
	if err != nil { // keep the cached copy: it accepts this call's token and is reloaded soon
		return fmt.Errorf("update session: %w", err)
	}
	if !swapped {
		s.cache.remove(name) // the cached copy is stale
		return errConflict
	}
	r.sessionRecord, r.doc = record, doc
	s.cache.put(name, *r)
	return nil
}

// reload reads a session from the store, whatever the cache holds.
func (s *sessions) reload(ctx context.Context, name string, cached *cachedSession, now time.Time) (cachedSession, error) {
	found, err := s.load(ctx, name, cached, now, false)
	if err == nil {
		s.cache.put(name, found)
	}
	return found, err
}

// update applies change to the stored session, and again if a token rotation gets in between.
func (s *sessions) update(ctx context.Context, name string, now time.Time, change func(*cachedSession)) (cachedSession, error) {
	for range updateTriesMax {
		old, err := s.reload(ctx, name, &cachedSession{}, now)
		if err != nil {
			return old, err
		}
		changed := old
		change(&changed)
		if err := s.swap(ctx, name, &old, changed.sessionRecord); !errors.Is(err, errConflict) {
			return old, err
		}
	}
	return cachedSession{}, errConflict
}

// end deletes a session for all servers.
func (s *sessions) end(ctx context.Context, name string) error {
	s.cache.remove(name)
	defer s.cache.remove(name) // a concurrent call may have cached it again
	return session.End(ctx, s.notes, name)
}
