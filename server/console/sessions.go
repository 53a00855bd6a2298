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
	// sessionsOfOneMax bounds the sessions of a person with a key, or of all who have the
	// key itself; sessionsOfKeyMax those of a key, which a group of people may come by.
	// Beyond them the one that ends first makes room. A read returns more, so no more
	// than are read are counted.
	sessionsOfOneMax = 64
	sessionsOfKeyMax = registry.NotesMax - 100
	// outageMax is how long a session is good that cannot be looked up. Whoever has to
	// find out what is wrong with the store is let go on.
	outageMax = 5 * time.Minute
	// lookTimeout bounds a look at the store, which goes on when who asked has gone.
	lookTimeout = 5 * time.Second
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
	errOver = errors.New("the session has expired or ended")
	// errBusy: too many of them are begun within a minute.
	errBusy = errors.New("too many sessions in a minute")
)

// sessions are notes of the registry, one for each whatever token it has. A note that is
// dropped never comes back: what changes one asks that it be there.
type sessions struct {
	notes          Notes
	secrets        secrets
	idle, absolute time.Duration
	memory         memory
}

func newSessions(notes Notes, secrets secrets, idle, absolute time.Duration) *sessions {
	return &sessions{notes: notes, secrets: secrets, idle: idle, absolute: absolute}
}

// begin makes a session of who has the key, and returns its cookie, which is nowhere else.
func (s *sessions) begin(ctx context.Context, h held, now time.Time) (r remembered, cookie string, err error) {
	if !s.memory.mayBegin(h.KeyID+"/"+h.Person, now) {
		return r, "", errBusy
	}
	all, err := s.notes.Notes(ctx, notePrefix+h.KeyID+"/")
	if err != nil {
		return r, "", fmt.Errorf("count the key's sessions: %w", err)
	}
	for _, name := range inTheWay(all.Notes, h.Person) {
		if err := s.notes.DropNote(ctx, name); err != nil {
			return r, "", fmt.Errorf("evict an old session: %w", err)
		}
	}
	id := make([]byte, sessionIDBytes)
	_, _ = rand.Read(id) // never fails: it ends the process instead
	t, cookie, ok := s.secrets.make(h.KeyID, id)
	if !ok { // the key was deleted this moment
		return r, "", errOver
	}
	h.Created, h.Made, h.Token = all.Now, all.Now, t.sum[:]
	doc, err := json.Marshal(h)
	if err != nil {
		return r, "", fmt.Errorf("encode session: %w", err)
	}
	ttl := max(min(s.idle, s.absolute), registry.NoteMin)
	if err := s.notes.PutNote(ctx, t.name, doc, ttl); err != nil {
		return r, "", fmt.Errorf("save session: %w", err)
	}
	n := registry.Note{Name: t.name, Doc: doc, Until: all.Now.Add(ttl)}
	if r, err = recollect(&n, all.Now.Std().Sub(now), s.absolute, now); err != nil {
		return r, "", err
	}
	r.touched = now
	s.memory.remember(t.name, r)
	return r, cookie, nil
}

// inTheWay are the sessions of a key that end before a person begins another one.
func inTheWay(of []registry.Note, person string) (names []string) {
	slices.SortFunc(of, func(a, b registry.Note) int { return cmp.Compare(b.Until, a.Until) }) // the last to end first
	all, own := 1, 1
	for i := range of {
		var h held
		if json.Unmarshal(of[i].Doc, &h) == nil && h.Person == person {
			if own++; own > sessionsOfOneMax {
				names = append(names, of[i].Name)
				continue
			}
		}
		if all++; all > sessionsOfKeyMax {
			names = append(names, of[i].Name)
		}
	}
	return names
}

// use returns the session of a token; errOver, or why nobody knows. Whoever is there
// has it live on; a page that refreshes itself before an empty chair does not.
func (s *sessions) use(ctx context.Context, t *token, now time.Time, there bool) (remembered, error) {
	known, next := s.memory.recall(t, now, there)
	if next == goBy {
		return known, nil
	}
	if next == giveUp {
		return known, fmt.Errorf("the session lookup was already tried within the last %v: %w", lookEvery, storage.ErrUnavailable)
	}
	found, err := s.look(ctx, t.name, &known, now, next == touch)
	switch {
	case err == nil && found.has(t, found.store(now)):
		s.memory.remember(t.name, found)
		return found, nil
	case err == nil: // a token that was good once
		s.memory.remember(t.name, found)
		return remembered{}, errOver
	case errors.Is(err, errOver):
		s.memory.forget(t.name)
	case (errors.Is(err, storage.ErrUnavailable) || errors.Is(err, storage.ErrUnknown)) && known.good(t, now):
		return known, nil
	}
	return remembered{}, err
}

// good reports whether a token may go by what is known while the store cannot be asked.
func (r *remembered) good(t *token, now time.Time) bool {
	return r.lives(t, now) && now.Sub(r.looked).Abs() < outageMax
}

// look asks the store, and has the session live on if touch says so. The first look of
// this server renews nothing: when the session began it does not know.
func (s *sessions) look(ctx context.Context, name string, known *remembered, now time.Time, touch bool) (found remembered, err error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lookTimeout)
	defer cancel()
	if touch && known.doc != nil && now.Before(known.ends) {
		n, live, err := s.notes.RenewNote(ctx, name, max(min(s.idle, known.ends.Sub(now)), registry.NoteMin))
		if err != nil {
			return found, fmt.Errorf("renew a session: %w", err)
		}
		if !live {
			return found, errOver
		}
		if found, err = recollect(&n, known.ahead, s.absolute, now); err == nil {
			found.touched = now
		}
		return found, err
	}
	all, err := s.notes.Notes(ctx, name)
	if err != nil {
		return found, fmt.Errorf("look up a session: %w", err)
	}
	if len(all.Notes) == 0 || all.Notes[0].Name != name {
		return found, errOver
	}
	found, err = recollect(&all.Notes[0], all.Now.Std().Sub(now), s.absolute, now)
	found.touched = known.touched
	return found, err
}

// rotate gives a session that is in use another token when the one it has is old: who has
// stolen one and keeps it for later has nothing. "": it goes on with the one it has.
func (s *sessions) rotate(ctx context.Context, t *token, r *remembered, now time.Time) (cookie string, err error) {
	at := r.store(now)
	switch {
	case bytes.Equal(r.Next, t.sum[:]):
		return "", s.swap(ctx, t.name, r, r.arrived(at))
	case !bytes.Equal(r.Token, t.sum[:]) || !r.due(at):
		return "", nil
	}
	next, cookie, ok := s.secrets.make(t.keyID, t.session)
	if !ok {
		return "", errOver
	}
	h := r.held
	h.Next, h.Offered = next.sum[:], at
	if err := s.swap(ctx, t.name, r, h); err != nil {
		return "", err
	}
	return cookie, nil
}

// arrive notes that a token that was given out has come back: a page asks for its session
// when it is loaded, and may stay for hours. It does not wait for a store that has not
// answered lately.
func (s *sessions) arrive(ctx context.Context, t *token, r *remembered, now time.Time) error {
	if !bytes.Equal(r.Next, t.sum[:]) || now.Sub(r.looked).Abs() >= lookEvery {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, lookTimeout)
	defer cancel()
	if err := s.swap(ctx, t.name, r, r.arrived(r.store(now))); !errors.Is(err, errSwapped) {
		return err
	}
	return nil // another call did, or signed out
}

// errSwapped: another call changed the session meanwhile, or ended it.
var errSwapped = errors.New("the session was changed concurrently")

// swap has the note say h, if it says still what was read.
func (s *sessions) swap(ctx context.Context, name string, r *remembered, h held) error {
	doc, err := json.Marshal(h)
	if err != nil {
		return fmt.Errorf("encode session: %w", err)
	}
	swapped, err := s.notes.SwapNote(ctx, name, r.doc, doc, registry.NoteMin)
	if err != nil { // what is remembered has this call's token, and is soon looked up again
		return fmt.Errorf("update session: %w", err)
	}
	if !swapped {
		s.memory.forget(name) // whatever it is now, it is not what is remembered
		return errSwapped
	}
	changed := *r
	changed.held, changed.doc = h, doc
	s.memory.remember(name, changed)
	return nil
}

// end ends a session whichever of its tokens that is, for all servers.
func (s *sessions) end(ctx context.Context, name string) error {
	s.memory.forget(name)
	defer s.memory.forget(name) // another call may have looked it up meanwhile
	if err := s.notes.DropNote(ctx, name); err != nil {
		return fmt.Errorf("end a session: %w", err)
	}
	return nil
}
