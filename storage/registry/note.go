package registry

import (
	"fmt"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// The limits of notes.
const (
	NoteDocMax = 4 << 10 // bytes
	NoteMin    = time.Second
	NoteMax    = 31 * 24 * time.Hour
	// NotesMax is how many Notes returns at most.
	NotesMax = 1000
	// NotesSwept is how many that are over one PutNote deletes at most, and how many a
	// store that has no index of their ends looks at.
	NotesSwept = 100
)

// Note is a small document that is over by itself: a session of the console, a
// server that is up. Notes count no revision and leave no trace in the audit log;
// nothing that must not be lost belongs into one.
type Note struct {
	Name  string
	Doc   []byte
	Until claim.Time // half open, the store's time
}

// Live reports whether the note is not over yet.
func (n *Note) Live(now claim.Time) bool { return now < n.Until }

// Notes are those whose names begin alike, by name.
type Notes struct {
	Now   claim.Time
	Notes []Note
}

// TenantNotes begins the names of notes about a tenant, which go when it goes.
func TenantNotes(id claim.TenantID) string { return fmt.Sprintf("tenant/%d/", id) }

// CheckNote refuses what no store takes.
func CheckNote(name string, doc []byte, ttl time.Duration) error {
	if len(doc) > NoteDocMax {
		return invalid("note.doc", "has %d bytes; the limit is %d", len(doc), NoteDocMax)
	}
	return CheckNoteTTL(name, ttl)
}

// CheckNoteSwap refuses what no store takes.
func CheckNoteSwap(name string, was, doc []byte, ttl time.Duration) error {
	if err := CheckNote(name, was, ttl); err != nil {
		return err
	}
	return CheckNote(name, doc, ttl)
}

// CheckNoteTTL refuses what no store takes.
func CheckNoteTTL(name string, ttl time.Duration) error {
	if ttl < NoteMin || ttl > NoteMax {
		return invalid("note.ttl", "is %v; it must be between %v and %v", ttl, NoteMin, NoteMax)
	}
	return CheckNoteName(name)
}

// CheckNoteName refuses what is no name of a note, nor a beginning of one.
func CheckNoteName(name string) error { return checkName("note.name", name) }

// NotesBehind is the first name behind all that begin with prefix, which is one
// that CheckNoteName takes.
func NotesBehind(prefix string) string {
	last := len(prefix) - 1
	return prefix[:last] + string(rune(prefix[last]+1))
}
