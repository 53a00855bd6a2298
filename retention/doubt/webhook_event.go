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

// EventType is the type of the webhook message that is sent when a claim is marked as in doubt.
const EventType = "claim.in_doubt"

// Event is the body of a webhook message.
type Event struct {
	Type      string    `json:"type"`
	Timestamp time.Time `json:"timestamp"` // when the claim was marked as in doubt
	Data      Data      `json:"data"`
}

// Data identifies the claim. EventID, Operation, Reference and the names of steps may be personal
// data, so they are set only with Config.EventIDs, or for a tenant's webhook that does not omit them.
// TenantID and EventHash are only for the operator.
type Data struct {
	Tenant    string `json:"tenant,omitempty"`
	TenantID  string `json:"tenant_id,omitempty"`
	Consumer  string `json:"consumer"`
	EventID   string `json:"event_id,omitempty"`
	Operation string `json:"operation,omitempty"`
	Reference string `json:"reference,omitempty"`
	// EventHash is a keyed hash of the event ID. If log_hash_key_file is set, it matches the
	// request logs and the output of 'warifu claims hash'.
	EventHash  string    `json:"event_hash,omitempty"`
	Fence      string    `json:"fence"`
	Attempt    uint32    `json:"attempt"`
	LeaseUntil time.Time `json:"lease_until"`
	Why        Why       `json:"why"`

	OpenSteps     []string `json:"open_steps,omitempty"`
	FinishedSteps []string `json:"finished_steps,omitempty"`
}

func newEvent(r *claim.Record, tenant string, eventIDs bool) *Event {
	e := &Event{Type: EventType, Timestamp: r.EndedAt.Std(), Data: Data{
		Tenant: tenant, Consumer: r.Key.Consumer, Fence: strconv.FormatInt(int64(r.Fence), 10), Attempt: r.Attempt,
		LeaseUntil: r.LeaseUntil.Std(), Why: Reason(r),
	}}
	if eventIDs {
		d := r.Description()
		e.Data.EventID, e.Data.Operation, e.Data.Reference = r.Key.EventID, d.Operation, d.Reference
		e.Data.OpenSteps, e.Data.FinishedSteps = r.OpenSteps(), r.StepNames(claim.StepFinished)
	}
	return e
}

func (e *Event) encode() []byte {
	body, err := json.Marshal(e)
	if err != nil { // only for years outside 0-9999, which stores do not produce
		body = fmt.Appendf(nil, `{"type":%q}`, EventType)
	}
	return body
}

func (m *Monitor) message(r *claim.Record) webhook.Message {
	e := newEvent(r, m.cfg.TenantName(r.Key.Tenant), m.cfg.EventIDs)
	e.Data.TenantID, e.Data.EventHash = strconv.FormatInt(int64(r.Key.Tenant), 10), m.cfg.Hash(r.Key.EventID)
	return webhook.Message{ID: messageID(r), Body: e.encode(), Group: int64(r.Key.Tenant), Withdrawn: m.withdrawn(r)}
}

// messageID is stable across servers and retries. It does not reveal the event ID, because the hash
// includes the random attempt ID, which is never sent.
func messageID(r *claim.Record) string {
	h := sha256.New()
	_, _ = fmt.Fprintf(h, "warifu/doubt/%d/%q/%q/%d/%x", r.Key.Tenant, r.Key.Consumer, r.Key.EventID, r.Fence, r.AttemptID) // a hash never fails
	if len(r.Steps) > 0 {                                                                                                   // a late result or an operator can end one doubt, and the expiry begin another for the same grant
		_, _ = fmt.Fprintf(h, "/%d", r.EndedAt)
	}
	return "doubt_" + hex.EncodeToString(h.Sum(nil)[:16])
}
