package registry

import (
	"slices"
	"strings"

	"github.com/warifu/warifu/storage/claim"
)

// Webhook is where a tenant receives its claims in doubt. Caches share it, so replace it instead of
// modifying it.
//
// With encryption at rest, URL, Secret and Previous each hold an envelope that starts with
// SealedPrefix.
type Webhook struct {
	// ID stays the same until the webhook is deleted.
	ID ID `json:"id"`
	// Version is the version of the tenant's row in which the webhook last changed. Encrypting it is
	// not a change.
	Version      int64  `json:"version"`
	URL          string `json:"url"`
	OmitEventIDs bool   `json:"omit_event_ids,omitempty"`
	Secret       string `json:"secret"`
	// Previous is the secret before the last rotation. It also signs messages until PreviousUntil.
	Previous      string     `json:"previous_secret,omitempty"`
	PreviousUntil claim.Time `json:"previous_until_us,omitempty"`
}

// SealedPrefix starts an encrypted field of a Webhook. The ID of the key-encryption key and a colon
// follow it.
const SealedPrefix = "sealed:"

// String implements fmt.Stringer. It omits the secrets, and the URL, which may contain one.
func (w Webhook) String() string { return "webhook " + w.ID.String() }

// KEKs returns the IDs of the key-encryption keys that its fields need, in order. w may be nil.
func (w *Webhook) KEKs() (ids []string) {
	for _, field := range w.confidential() {
		if rest, sealed := strings.CutPrefix(field, SealedPrefix); sealed {
			id, _, _ := strings.Cut(rest, ":")
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// HasPlaintext reports whether the URL or a secret is not encrypted. w may be nil.
func (w *Webhook) HasPlaintext() bool {
	return slices.ContainsFunc(w.confidential(), func(field string) bool { return field != "" && !strings.HasPrefix(field, SealedPrefix) })
}

func (w *Webhook) confidential() []string {
	if w == nil {
		return nil
	}
	return []string{w.URL, w.Secret, w.Previous}
}
