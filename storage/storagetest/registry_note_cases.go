package storagetest

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/warifu/warifu/storage/registry"
)

// These cases test notes, the registry's small named documents that expire after a TTL.

// putNote calls PutNote and returns the note that should now be stored.
func (e *registryEnv) putNote(name, doc string, ttl time.Duration) registry.Note {
	e.Helper()
	if err := e.PutNote(e.Context(), name, []byte(doc), ttl); err != nil {
		e.Fatalf("PutNote: %v", err)
	}
	return registry.Note{Name: name, Doc: []byte(doc), Until: e.now().Add(ttl)}
}

func (e *registryEnv) wantNotes(prefix string, want ...registry.Note) {
	e.Helper()
	got, err := e.Notes(e.Context(), prefix)
	if err != nil || got.Now != e.now() {
		e.Fatalf("Notes: error %v at store time %v, want none at %v", err, got.Now, e.now())
	}
	wantEqual(e, got.Notes, want)
}

// renewNote expects RenewNote to return want, or to find no live note if want is nil.
func (e *registryEnv) renewNote(name string, ttl time.Duration, want *registry.Note) {
	e.Helper()
	got, live, err := e.RenewNote(e.Context(), name, ttl)
	if err != nil || live != (want != nil) {
		e.Fatalf("RenewNote = %v, %v; want %v", live, err, want != nil)
	}
	if want != nil {
		wantEqual(e, got, *want)
	}
}

// swapNote replaces the document was with doc, and checks whether that succeeds. It returns the note
// that a successful swap should store.
func (e *registryEnv) swapNote(name, was, doc string, ttl time.Duration, want bool) registry.Note {
	e.Helper()
	got, err := e.SwapNote(e.Context(), name, []byte(was), []byte(doc), ttl)
	if err != nil || got != want {
		e.Fatalf("SwapNote: %v, %v; want %v", got, err, want)
	}
	return registry.Note{Name: name, Doc: []byte(doc), Until: e.now().Add(ttl)}
}

func (e *registryEnv) dropNote(name string) {
	e.Helper()
	if err := e.DropNote(e.Context(), name); err != nil {
		e.Fatalf("DropNote: %v", err)
	}
}

var registryNoteCases = []registryCase{
	{"note/is-over-at-its-end", func(e *registryEnv) {
		n := e.putNote("a/1", "one", time.Minute)
		e.clock.Advance(time.Minute - time.Microsecond)
		e.wantNotes("a/1", n)
		e.clock.Advance(time.Microsecond)
		e.wantNotes("a/1")
		e.renewNote("a/1", time.Minute, nil)
		e.wantNotes("a/1")
	}},
	{"note/takes-the-place-of-another", func(e *registryEnv) {
		e.putNote("a/1", "one", time.Hour)
		e.wantNotes("a/1", e.putNote("a/1", "two", time.Minute)) // a replacement may expire earlier
		e.clock.Advance(time.Hour)
		e.wantNotes("a/1", e.putNote("a/1", "three", time.Minute)) // an expired note's name can be reused
	}},
	{"note/lives-on", func(e *registryEnv) {
		n := e.putNote("a/1", "one", time.Minute)
		e.clock.Advance(30 * time.Second)
		n.Until = e.now().Add(time.Minute)
		e.renewNote("a/1", time.Minute, &n)
		e.renewNote("a/1", time.Second, &n) // a late renewal does not shorten it
		e.wantNotes("a/1", n)
		e.renewNote("a/2", time.Minute, nil)
	}},
	// SwapNote is a compare-and-swap on the document.
	{"note/is-swapped-where-it-says-what-it-did", func(e *registryEnv) {
		e.putNote("a/1", "one", time.Minute)
		other := e.putNote("a/2", "one", time.Hour)
		two := e.swapNote("a/1", "one", "two", 2*time.Minute, true)
		e.wantNotes("a/", two, other)
		e.swapNote("a/1", "two", "two", time.Second, true) // a swap never shortens the TTL
		e.wantNotes("a/", two, other)
		e.swapNote("a/1", "one", "three", time.Hour, false)
		e.swapNote("a/3", "one", "two", time.Hour, false)
		e.wantNotes("a/", two, other)
		e.clock.Advance(time.Second)
		e.wantNotes("a/", e.swapNote("a/1", "one", "two", 2*time.Minute, true), other) // a retry succeeds
		e.clock.Advance(2 * time.Minute)
		e.swapNote("a/1", "two", "three", time.Hour, false) // the note has expired
		e.dropNote("a/2")
		e.swapNote("a/2", "one", "two", time.Hour, false)
		e.wantNotes("a/")
	}},
	{"note/that-was-dropped-stays-so", func(e *registryEnv) {
		e.putNote("a/1", "one", time.Minute)
		other := e.putNote("a/2", "two", time.Minute)
		for range 2 {
			e.dropNote("a/1")
			e.renewNote("a/1", time.Hour, nil)
			e.wantNotes("a/", other)
		}
	}},
	// Notes lists the live notes by name prefix.
	{"note/are-found-by-how-they-begin", func(e *registryEnv) {
		var want []registry.Note
		for _, name := range []string{"a/1", "a/2", "a/2/3"} {
			want = append(want, e.putNote(name, name, time.Hour))
		}
		over := e.putNote("a/10", "over", time.Minute)
		before, behind, short := e.putNote("A/1", "before", time.Hour), e.putNote("a0", "behind", time.Hour), e.putNote("a", "short", time.Hour)
		e.clock.Advance(over.Until.Sub(e.now()))
		e.wantNotes("a/", want...)
		e.wantNotes("a/2", want[1:]...)
		e.wantNotes("a", append(append([]registry.Note{short}, want...), behind)...)
		e.wantNotes("A", before)
		e.wantNotes("b")
		e.Registry = e.Reopen(e.T)
		e.wantNotes("a/", want...)
	}},
	{"note/those-that-are-over-are-deleted", func(e *registryEnv) {
		for i := range registry.NotesSwept + 10 {
			e.putNote(fmt.Sprintf("a/%d", i), "short", time.Second)
		}
		e.clock.Advance(time.Second)
		live := e.putNote("b", "long", time.Minute)
		for range 2 {
			live = e.putNote("b", "long", time.Minute)
		}
		e.wantNotes("a/")
		e.wantNotes("b", live)
	}},
	{"note/what-no-store-takes", func(e *registryEnv) {
		long := strings.Repeat("n", registry.NameCharsMax+1)
		large := make([]byte, registry.NoteDocMax+1)
		for name, err := range map[string]error{
			"no name":                       e.PutNote(e.Context(), "", nil, time.Minute),
			"a long name":                   e.PutNote(e.Context(), long, nil, time.Minute),
			"no prefix":                     func() error { _, err := e.Notes(e.Context(), ""); return err }(),
			"a space in the name":           e.DropNote(e.Context(), "a b"),
			"a large note":                  e.PutNote(e.Context(), "a", large, time.Minute),
			"a TTL below the minimum":       e.PutNote(e.Context(), "a", nil, registry.NoteMin-1),
			"a TTL above the maximum":       e.PutNote(e.Context(), "a", nil, registry.NoteMax+1),
			"a swap to a large note":        func() error { _, err := e.SwapNote(e.Context(), "a", nil, large, time.Minute); return err }(),
			"a swap from a large note":      func() error { _, err := e.SwapNote(e.Context(), "a", large, nil, time.Minute); return err }(),
			"a swap with too long a TTL":    func() error { _, err := e.SwapNote(e.Context(), "a", nil, nil, registry.NoteMax+1); return err }(),
			"a renewal with too long a TTL": func() error { _, _, err := e.RenewNote(e.Context(), "a", registry.NoteMax+1); return err }(),
		} {
			if !errors.Is(err, registry.ErrInvalid) {
				e.Errorf("%s: error %v, want ErrInvalid", name, err)
			}
		}
		e.wantNotes(long[1:], e.putNote(long[1:], string(bytes.Repeat([]byte{0xff}, registry.NoteDocMax)), registry.NoteMax))
	}},
}
