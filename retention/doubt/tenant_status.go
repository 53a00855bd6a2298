package doubt

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// NoteReader is the part of registry.Registry that ReadStatus uses.
type NoteReader interface {
	Notes(ctx context.Context, prefix string) (registry.Notes, error)
}

// Status is the progress of a tenant's webhook. It is stored in a note, which is deleted with the
// tenant. Losing the note only repeats messages.
type Status struct {
	Webhook registry.ID `json:"webhook"`
	// Through is a watermark: the claims that were marked as in doubt up to this time are delivered.
	Through claim.Time `json:"through_us,omitempty"`
	// Pending counts the claims that the receiver has not accepted yet.
	Pending      int64      `json:"pending,omitempty"`
	CheckedAt    claim.Time `json:"checked_us,omitempty"`
	DeliveredAt  claim.Time `json:"delivered_us,omitempty"`
	FailingSince claim.Time `json:"failing_since_us,omitempty"`
	Error        string     `json:"error,omitempty"`
	// PausedAt is when the receiver responded with 410 Gone, or 0. Nothing is sent until the webhook
	// has a later version than PausedVersion.
	PausedAt      claim.Time `json:"paused_us,omitempty"`
	PausedVersion int64      `json:"paused_version,omitempty"`
}

// resumeIfChanged ends a pause if the webhook has been saved since.
func (s *Status) resumeIfChanged(w *registry.Webhook) {
	if s.PausedAt != 0 && w.Version > s.PausedVersion {
		s.PausedAt, s.PausedVersion, s.FailingSince, s.Error = 0, 0, 0, ""
	}
}

func statusNote(tenant claim.TenantID) string { return registry.TenantNotes(tenant) + "webhook" }

// ReadStatus returns the saved status of a receiver. Its CheckedAt is 0 if there is none.
func ReadStatus(ctx context.Context, reg NoteReader, r *Receiver) (Status, error) {
	found, err := reg.Notes(ctx, statusNote(r.Tenant))
	if err != nil {
		return Status{}, fmt.Errorf("read the status of a webhook: %w", err)
	}
	var s Status
	if len(found.Notes) == 0 || json.Unmarshal(found.Notes[0].Doc, &s) != nil || s.Webhook != r.Webhook.ID {
		s = Status{Webhook: r.Webhook.ID}
	}
	s.resumeIfChanged(&r.Webhook)
	return s, nil
}
