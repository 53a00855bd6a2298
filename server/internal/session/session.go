// Package session defines the parts of a stored console session that the console and the
// administration API share.
package session

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

const credentialPrefix = "console/renewal/"

// Owner says whose session it is. It is part of the session's registry note.
type Owner struct {
	// KeyID is the API key that the session started with, or a placeholder if there was none.
	KeyID   string     `json:"key"`
	Created claim.Time `json:"created"`

	// The other fields are set only after single sign-on.

	// Person is a verified email address, or else the provider's subject.
	Person string `json:"person,omitempty"`
	// Name is a readable name for a subject. People can often choose it, so it identifies nobody.
	Name   string        `json:"name,omitempty"`
	Groups tenant.Groups `json:"groups,omitempty"`
	// Group is the one that the sign-on settings map to an API key. GroupKeyID is that key, once a
	// membership check has set it.
	Group      string `json:"group,omitempty"`
	GroupKeyID string `json:"group_key,omitempty"`
	// Checked is when the provider last confirmed the groups. Zero means Created.
	Checked claim.Time `json:"checked,omitempty"`
}

// ActingKeyID returns the API key whose permissions the session has, or "".
func (o *Owner) ActingKeyID() string {
	if o.Person != "" && o.Group == "" {
		return ""
	}
	return cmp.Or(o.GroupKeyID, o.KeyID)
}

// LastChecked returns when the provider last confirmed the person's groups.
func (o *Owner) LastChecked() claim.Time { return cmp.Or(o.Checked, o.Created) }

// Label names the person for the audit log.
func (o *Owner) Label() string {
	if o.Name == "" {
		return o.Person
	}
	return o.Person + ", " + o.Name
}

// CredentialNote returns the name of the note that holds a session's token for the sign-on
// provider. The token would not fit in the session's own note.
func CredentialNote(session string) string {
	return credentialPrefix + strings.TrimPrefix(session, registry.SessionNotePrefix)
}

// NoteDropper is the part of registry.Registry that End needs.
type NoteDropper interface {
	DropNote(ctx context.Context, name string) error
}

// End deletes the named session and its credential.
func End(ctx context.Context, notes NoteDropper, name string) error {
	if err := notes.DropNote(ctx, name); err != nil {
		return fmt.Errorf("end a session: %w", err)
	}
	_ = notes.DropNote(ctx, CredentialNote(name)) // it expires, and no session uses it until then
	return nil
}
