package session

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// nameChars has the characters of a note's name, in ascending order.
const nameChars = "-./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ_abcdefghijklmnopqrstuvwxyz"

// Stored is a live session.
type Stored struct {
	Owner
	// Note is the name of the session's note.
	Note string
	// Expires is when the session ends without further activity.
	Expires claim.Time
}

// ID identifies the session to administrators. It reveals no part of the session's token.
func (s *Stored) ID() string {
	sum := sha256.Sum256([]byte(s.Note))
	return hex.EncodeToString(sum[:8])
}

// NoteReader is the part of registry.Registry that List needs.
type NoteReader interface {
	Notes(ctx context.Context, prefix string) (registry.Notes, error)
}

// List returns all live sessions. It leaves out a note that it cannot decode, which the console
// refuses too.
func List(ctx context.Context, notes NoteReader) ([]Stored, error) {
	all, err := readAll(ctx, notes, registry.SessionNotePrefix)
	if err != nil {
		return nil, fmt.Errorf("list sessions: %w", err)
	}
	sessions := make([]Stored, 0, len(all))
	for _, note := range all {
		s := Stored{Note: note.Name, Expires: note.Until}
		if json.Unmarshal(note.Doc, &s.Owner) == nil {
			sessions = append(sessions, s)
		}
	}
	return sessions, nil
}

// readAll returns every note with the prefix. The registry has no cursor for notes, so after a full
// result it reads each longer prefix that the result may not have covered.
func readAll(ctx context.Context, notes NoteReader, prefix string) ([]registry.Note, error) {
	page, err := notes.Notes(ctx, prefix)
	if err != nil || len(page.Notes) < registry.NotesMax {
		return page.Notes, err
	}
	cut := page.Notes[len(page.Notes)-1].Name[:len(prefix)+1]
	var all []registry.Note
	for _, note := range page.Notes {
		if note.Name < cut {
			all = append(all, note)
		}
	}
	for _, next := range nameChars[max(0, strings.IndexByte(nameChars, cut[len(prefix)])):] {
		more, err := readAll(ctx, notes, prefix+string(next))
		if err != nil {
			return nil, err
		}
		all = append(all, more...)
	}
	return all, nil
}
