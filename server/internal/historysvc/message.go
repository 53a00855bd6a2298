package historysvc

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/internal/deliveries"
	"github.com/warifu/warifu/server/internal/wire"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
)

// event holds what one consumer knows about an event ID: its record, and the duplicates and
// rejected claims from the delivery log.
type event struct {
	record     claim.Record // may be absent
	now        claim.Time
	deliveries []deliveries.Entry
}

var attemptStatuses = [...]warifuv1.AttemptStatus{
	claim.StatusRunning:      warifuv1.AttemptStatus_ATTEMPT_STATUS_RUNNING,
	claim.StatusSucceeded:    warifuv1.AttemptStatus_ATTEMPT_STATUS_SUCCEEDED,
	claim.StatusRejected:     warifuv1.AttemptStatus_ATTEMPT_STATUS_REJECTED,
	claim.StatusReleased:     warifuv1.AttemptStatus_ATTEMPT_STATUS_RELEASED,
	claim.StatusLeaseExpired: warifuv1.AttemptStatus_ATTEMPT_STATUS_LEASE_EXPIRED,
	claim.StatusInterrupted:  warifuv1.AttemptStatus_ATTEMPT_STATUS_INTERRUPTED,
	claim.StatusFailed:       warifuv1.AttemptStatus_ATTEMPT_STATUS_FAILED,
}

var operatorVerbs = [...]warifuv1.OperatorVerb{
	claim.ResolveComplete: warifuv1.OperatorVerb_OPERATOR_VERB_COMPLETE,
	claim.ResolveRetry:    warifuv1.OperatorVerb_OPERATOR_VERB_RETRY,
	claim.Forget:          warifuv1.OperatorVerb_OPERATOR_VERB_FORGET,
}

func (e *event) message(table *tenant.Table, key claim.Key) *warifuv1.EventHistory {
	timeline := e.record.Timeline(e.now)
	h := &warifuv1.EventHistory{
		Consumer: key.Consumer, Record: wire.RecordWithoutResult(&e.record, e.now), Summary: e.summary(&timeline),
		Truncated: timeline.Truncated, Partial: timeline.Partial,
	}
	h.Record.Consumer, h.Record.EventId = key.Consumer, key.EventID
	for i := range timeline.Entries {
		h.Entries = append(h.Entries, timelineEntry(table, key.Tenant, &timeline.Entries[i]))
	}
	for _, d := range e.deliveries {
		first := orderedTime(&d, timeline.Entries)
		h.Entries = append(h.Entries, &warifuv1.HistoryEntry{
			Time: timestamp(first),
			Kind: &warifuv1.HistoryEntry_Deliveries{Deliveries: &warifuv1.Deliveries{
				Decision: wire.Decision(d.Decision), Count: d.Count, ObservedCount: d.Observed, LastTime: timestamp(max(d.Last, first)),
				Caller: wire.Caller(table, key.Tenant, d.Caller), EventTime: timestamp(d.EventTime),
			}},
		})
	}
	slices.SortStableFunc(h.Entries, func(a, b *warifuv1.HistoryEntry) int { return a.GetTime().AsTime().Compare(b.GetTime().AsTime()) })
	return h
}

// orderedTime returns a delivery's arrival time, clamped so that it does not precede the first
// grant. The delivery log records when a call started, so the loser of two concurrent claims could
// otherwise appear before the winner's grant.
func orderedTime(d *deliveries.Entry, entries []claim.Entry) claim.Time {
	if d.Decision != claim.TooOld && len(entries) > 0 {
		return max(d.First, entries[0].At)
	}
	return d.First
}

func timelineEntry(table *tenant.Table, id claim.TenantID, e *claim.Entry) *warifuv1.HistoryEntry {
	m := &warifuv1.HistoryEntry{Time: timestamp(e.At)}
	if e.Verb == claim.NoSwap {
		m.Kind = &warifuv1.HistoryEntry_Attempt{Attempt: &warifuv1.Attempt{
			Number: e.Attempt, AttemptId: wire.AttemptText(e.AttemptID), Fence: int64(e.Fence), Caller: wire.Caller(table, id, e.Caller),
			Status: wire.Enum(attemptStatuses[:], e.Status), EndTime: timestamp(e.EndedAt),
		}}
		return m
	}
	keyID, _, _ := strings.Cut(e.Actor, " ") // Actor is an API key's ID, optionally followed by a person's name
	m.Kind = &warifuv1.HistoryEntry_OperatorAction{OperatorAction: &warifuv1.OperatorAction{
		Verb: wire.Enum(operatorVerbs[:], e.Verb), Actor: e.Actor, KeyName: table.KeyName(id, keyID), Reason: e.Reason,
	}}
	return m
}

func timestamp(t claim.Time) *timestamppb.Timestamp {
	if t == 0 {
		return nil
	}
	return timestamppb.New(t.Std())
}
