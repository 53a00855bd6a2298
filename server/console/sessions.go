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

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/registry"
)

const (
	// sessionsPerUserMax bounds the sessions of a person with a key, or of all who have the
	// key itself; sessionsOfKeyMax those of a key, which a group of people may come by.
	// Beyond them the one that ends first makes room. A read returns more, so no more
	// than are read are counted.
	sessionsPerUserMax = 64
	sessionsPerKeyMax  = registry.NotesMax - 100
	// outageMax is how long a session is good that cannot be looked up. Whoever has to
	// find out what is wrong with the store is let go on.
	outageMax = 5 * time.Minute
	// storeTimeout bounds a look at the store, which goes on when who asked has gone.
	storeTimeout = 5 * time.Second
)

// Notes keep sessions, for all servers that share them. registry.Registry does.
type Notes interface {
	PutNote(ctx context.Context, name string, doc []byte, ttl time.Duration) error
	RenewNote(ctx context.Context, name string, ttl time.Duration) (n registry.Note, live bool, err error)
	SwapNote(ctx context.Context, name string, was, doc []byte, ttl time.Duration) (swapped bool, err error)
	DropNote(ctx context.Context, name string) error
	Notes(ctx context.Context, prefix string) (registry.Notes, error)
}

var (
	// errOver: there is no such session, or none any more.
	errSessionEnded = errors.New("the session has expired or ended")
	// errBusy: too many of them are begun within a minute.
	errTooManySignIns = errors.New("too many sessions in a minute")
)

// sessions are notes of the registry, one for each whatever token it has. A note that is
// dropped never comes back: what changes one asks that it be there.
type sessions struct {
	notes          Notes
	secrets        secrets
	idle, absolute time.Duration
	cache          sessionCache
}

func newSessions(notes Notes, secrets secrets, idle, absolute time.Duration) *sessions {
	return &sessions{notes: notes, secrets: secrets, idle: idle, absolute: absolute}
}

// create makes a session of who has the key, and returns its cookie, which is nowhere else.
func (s *sessions) create(ctx context.Context, h sessionRecord, now time.Time) (r cachedSession, cookie string, err error) {
	if !s.cache.allowSignIn(h.KeyID+"/"+h.Person, now) {
		return r, "", errTooManySignIns
	}
	all, err := s.notes.Notes(ctx, notePrefix+h.KeyID+"/")
	if err != nil {
		return r, "", fmt.Errorf("count the key's sessions: %w", err)
	}
	for _, name := range sessionsToEvict(all.Notes, h.Person) {
		if err := s.notes.DropNote(ctx, name); err != nil {
			return r, "", fmt.Errorf("evict an old session: %w", err)
		}
	}
	id := make([]byte, sessionIDBytes)
	_, _ = rand.Read(id) // never fails: it ends the process instead
	t, cookie, ok := s.secrets.newToken(h.KeyID, id)
	if !ok { // the key was deleted this moment
		return r, "", errSessionEnded
	}
	h.Created, h.Issued, h.Token = all.Now, all.Now, t.sum[:]
	doc, err := json.Marshal(h)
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

// sessionsToEvict are the sessions of a key that end before a person begins another one.
func sessionsToEvict(notes []registry.Note, person string) (names []string) {
	slices.SortFunc(notes, func(a, b registry.Note) int { return cmp.Compare(b.Until, a.Until) }) // the last to end first
	all, own := 1, 1
	for i := range notes {
		var h sessionRecord
		if json.Unmarshal(notes[i].Doc, &h) == nil && h.Person == person {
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

// use returns the session of a token; errOver, or why nobody knows. Whoever is there
// has it live on; a page that refreshes itself before an empty chair does not.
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
	case err == nil: // a token that was good once
		s.cache.put(t.name, found)
		return cachedSession{}, errSessionEnded
	case errors.Is(err, errSessionEnded):
		s.cache.remove(t.name)
	case (errors.Is(err, storage.ErrUnavailable) || errors.Is(err, storage.ErrUnknown)) && cached.usable(t, now):
		return cached, nil
	}
	return cachedSession{}, err
}

// usable reports whether a token may go by what is known while the store cannot be asked.
func (r *cachedSession) usable(t *token, now time.Time) bool {
	return r.valid(t, now) && now.Sub(r.loadedAt).Abs() < outageMax
}

// load asks the store, and has the session live on if touch says so. The first look of
// this server renews nothing: when the session began it does not know.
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

// rotate gives a session that is in use another token when the one it has is old: who has
// stolen one and keeps it for later has nothing. "": it goes on with the one it has.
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
	h := r.sessionRecord
	h.Next, h.Offered = next.sum[:], at
	if err := s.swap(ctx, t.name, r, h); err != nil {
		return "", err
	}
	return cookie, nil
}

// confirmRotation notes that a token that was given out has come back: a page asks for its session
// when it is loaded, and may stay for hours. It does not wait for a store that has not
// answered lately.
func (s *sessions) confirmRotation(ctx context.Context, t *token, r *cachedSession, now time.Time) error {
	if !bytes.Equal(r.Next, t.sum[:]) || now.Sub(r.loadedAt).Abs() >= reloadEvery {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	if err := s.swap(ctx, t.name, r, r.promoteNext(r.storeTime(now))); !errors.Is(err, errConflict) {
		return err
	}
	return nil // another call did, or signed out
}

// errSwapped: another call changed the session meanwhile, or ended it.
var errConflict = errors.New("the session was changed concurrently")

// swap has the note say h, if it says still what was read.
func (s *sessions) swap(ctx context.Context, name string, r *cachedSession, h sessionRecord) error {
	doc, err := json.Marshal(h)
	if err != nil {
		return fmt.Errorf("encode session: %w", err)
	}
	swapped, err := s.notes.SwapNote(ctx, name, r.doc, doc, registry.NoteMin)
	if err != nil { // what is remembered has this call's token, and is soon looked up again
		return fmt.Errorf("update session: %w", err)
	}
	if !swapped {
		s.cache.remove(name) // whatever it is now, it is not what is remembered
		return errConflict
	}
	changed := *r
	changed.sessionRecord, changed.doc = h, doc
	s.cache.put(name, changed)
	return nil
}

// end ends a session whichever of its tokens that is, for all servers.
func (s *sessions) end(ctx context.Context, name string) error {
	s.cache.remove(name)
	defer s.cache.remove(name) // another call may have looked it up meanwhile
	if err := s.notes.DropNote(ctx, name); err != nil {
		return fmt.Errorf("end a session: %w", err)
	}
	return nil
}
