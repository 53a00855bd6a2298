package doubt

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"strconv"
	"time"

	"github.com/warifu/warifu/retention/webhook"
	"github.com/warifu/warifu/storage/claim"
)

// EventType is the type of the webhook's messages.
const EventType = "claim.in_doubt"

// Why is why a claim is in doubt.
type Why string

// The reasons.
const (
	LeaseLost Why = "LEASE_LOST"    // its lease lapsed under HOLD
	AtCap     Why = "ATTEMPTS_USED" // its lease lapsed in the last attempt
)

func doubtReason(r *claim.Record) Why {
	if r.Policy.Hold {
		return LeaseLost
	}
	return AtCap
}

// Event is a message's body.
type Event struct {
	Type      string    `json:"type"`
	Timestamp time.Time `json:"timestamp"` // when it was put in doubt
	Data      Data      `json:"data"`
}

// Data is about the claim. What names it to the API is here, but for the event ID
// where that is not configured: an event ID may be about a person.
type Data struct {
	Tenant   string `json:"tenant,omitempty"`
	TenantID string `json:"tenant_id"`
	Consumer string `json:"consumer"`
	EventID  string `json:"event_id,omitempty"`
	// EventHash is what logs show of the event ID, and 'claims hash' prints.
	EventHash  string    `json:"event_hash"`
	Fence      string    `json:"fence"`
	Attempt    uint32    `json:"attempt"`
	LeaseUntil time.Time `json:"lease_until"`
	Why        Why       `json:"why"`
}

// message is what the webhook is told of a record that is in doubt.
func (m *Monitor) message(r *claim.Record) webhook.Message {
	e := Event{Type: EventType, Timestamp: r.EndedAt.Std(), Data: Data{
		Tenant: m.cfg.TenantName(r.Key.Tenant), TenantID: strconv.FormatInt(int64(r.Key.Tenant), 10), Consumer: r.Key.Consumer,
		EventHash: m.cfg.Hash(r.Key.EventID), Fence: strconv.FormatInt(int64(r.Fence), 10), Attempt: r.Attempt,
		LeaseUntil: r.LeaseUntil.Std(), Why: doubtReason(r),
	}}
	if m.cfg.EventIDs {
		e.Data.EventID = r.Key.EventID
	}
	body, err := json.Marshal(&e)
	if err != nil { // instants of stores are within the years that JSON has
		body = fmt.Appendf(nil, `{"type":%q}`, EventType)
	}
	return webhook.Message{ID: messageID(r), Body: body, Group: int64(r.Key.Tenant)}
}

// messageID is the same whoever sends it, and however often. Nobody guesses an
// event ID by it: the attempt ID, which no message holds, is random.
func messageID(r *claim.Record) string {
	h := sha256.New()
	_, _ = fmt.Fprintf(h, "warifu/doubt/%d/%q/%q/%d/%x", r.Key.Tenant, r.Key.Consumer, r.Key.EventID, r.Fence, r.AttemptID) // a hash never fails
	return "doubt_" + hex.EncodeToString(h.Sum(nil)[:16])
}
