package registry

import "github.com/warifu/warifu/storage/claim"

// Webhook is where a tenant receives its claims in doubt. Caches share it, so replace it instead of
// modifying it.
type Webhook struct {
	// ID stays the same until the webhook is deleted.
	ID ID `json:"id"`
	// Version is the version of the tenant's row in which the webhook last changed.
	Version      int64  `json:"version"`
	URL          string `json:"url"`
	OmitEventIDs bool   `json:"omit_event_ids,omitempty"`
	Secret       string `json:"secret"`
	// Previous is the secret before the last rotation. It also signs messages until PreviousUntil.
	Previous      string     `json:"previous_secret,omitempty"`
	PreviousUntil claim.Time `json:"previous_until_us,omitempty"`
}

// String implements fmt.Stringer. It omits the secrets, and the URL, which may contain one.
func (w Webhook) String() string { return "webhook " + w.ID.String() }
