package warifu

import (
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/internal/transport"
)

// claimItem holds a claim request and its submessages in one pooled value, to avoid allocations. It
// copies the caller's slices, because a canceled call can return, and its caller can modify them,
// while the request is still being sent.
type claimItem struct {
	request     warifuv1.ClaimRequest
	generatedID bool
	time        timestamppb.Timestamp
	lease       durationpb.Duration
	wait        durationpb.Duration
	window      durationpb.Duration
	gate        warifuv1.Gate
	digests     []warifuv1.Digest
	refs        []*warifuv1.Digest
	values      []byte // backing array of the digest values
	buffer      transport.ClaimBuffer
}

func (i *claimItem) fill(e *Event, s *claimSettings, record *warifuv1.Completion) {
	i.generatedID = s.generatedID
	r := &i.request
	r.Consumer, r.EventId, r.AttemptId, r.Record = e.Consumer, e.ID, s.attemptID, record
	r.HistoryWorker, r.HistoryTraceId = s.worker, s.traceID
	r.HistoryOperation, r.HistoryReference = descriptionText(e.Description.Operation), descriptionText(e.Description.Reference)
	r.EventTime, r.Lease, r.Wait, r.RedeliveryWindow, r.Digests = nil, nil, nil, nil, nil
	r.OnUnavailable = warifuv1.OnUnavailable_ON_UNAVAILABLE_UNSPECIFIED
	if s.failClosed {
		r.OnUnavailable = warifuv1.OnUnavailable_ON_UNAVAILABLE_FAIL_CLOSED
	}
	r.RecoverFence, r.Observed, r.HasAlternative = s.recoverFence, s.observed, s.hasAlternative
	r.RecoveredSteps = stepReports(s.recoveredSteps)
	if r.Gate = nil; s.gate != nil {
		i.gate.CrashesMax, i.gate.Restart, i.gate.ExpectedAttempt = s.gate.CrashesMax, s.gate.Restart, s.gate.ExpectedAttempt
		r.Gate = &i.gate
	}
	if !e.Time.IsZero() {
		i.time.Seconds, i.time.Nanos = e.Time.Unix(), int32(e.Time.Nanosecond()) //nolint:gosec // below 1e9
		r.EventTime = &i.time
	}
	if s.lease != 0 {
		r.Lease = setDuration(&i.lease, s.lease)
	}
	if s.wait != 0 {
		r.Wait = setDuration(&i.wait, s.wait)
	}
	if e.RedeliveryWindow != 0 {
		r.RedeliveryWindow = setDuration(&i.window, e.RedeliveryWindow)
	}
	if len(e.Digests) > 0 {
		r.Digests = i.fillDigests(e.Digests)
	}
}

func (i *claimItem) fillDigests(ds []Digest) []*warifuv1.Digest {
	if len(i.digests) < len(ds) {
		i.digests, i.refs = make([]warifuv1.Digest, len(ds)), make([]*warifuv1.Digest, len(ds))
	}
	i.values = i.values[:0]
	for n := range ds {
		begin := len(i.values)
		i.values = append(i.values, ds[n].Value...)
		d := &i.digests[n]
		d.Scheme, d.Value = ds[n].Scheme, i.values[begin:len(i.values):len(i.values)]
		i.refs[n] = d
	}
	return i.refs[:len(ds)]
}

// reset drops references, so that a pooled item does not keep them alive.
func (i *claimItem) reset() {
	r := &i.request
	r.Consumer, r.EventId, r.AttemptId, r.HistoryTraceId, r.Record, r.Digests = "", "", "", "", nil, nil
	r.HistoryOperation, r.HistoryReference, r.RecoveredSteps = "", "", nil
	for n := range i.digests {
		i.digests[n].Scheme, i.digests[n].Value = "", nil
	}
	i.buffer = transport.ClaimBuffer{}
}

type completeItem struct {
	request    warifuv1.CompleteRequest
	completion warifuv1.Completion
	buffer     transport.CompleteBuffer
}

func (i *completeItem) fill(g *Grant, done *preparedCompletion, omit bool) {
	r := &i.request
	r.Consumer, r.EventId, r.AttemptId, r.Fence, r.Completion = g.Consumer, g.EventID, g.AttemptID, g.Fence, &i.completion
	done.fill(&i.completion, omit)
}

const resultBufferMax = 4 << 10

// reset drops all references, except a small result buffer for reuse.
func (i *completeItem) reset() {
	buffer := i.completion.GetResult()
	*i = completeItem{}
	if cap(buffer) <= resultBufferMax {
		i.completion.Result = buffer[:0]
	}
}

type extendItem struct {
	request warifuv1.ExtendItem
	lease   durationpb.Duration
}

func setDuration(to *durationpb.Duration, d time.Duration) *durationpb.Duration {
	to.Seconds, to.Nanos = int64(d/time.Second), int32(d%time.Second)
	return to
}

// The client checks UTF-8 before sending, because one invalid string would fail its whole batch.
// The server checks all other limits.
const limitUTF8 = "valid UTF-8"

func checkClaim(e *Event, s *claimSettings, record *warifuv1.Completion) *Error {
	err := checkText(opClaim, "consumer", e.Consumer, "event_id", e.ID, "attempt_id", s.attemptID)
	for i := range e.Digests {
		if err == nil {
			err = checkText(opClaim, "digests.scheme", e.Digests[i].Scheme)
		}
	}
	if err == nil && record != nil {
		err = checkCompletion(opClaim, record.GetContentType(), record.GetMetadata())
	}
	return err
}

func checkGrant(op string, g *Grant) *Error {
	return checkText(op, "consumer", g.Consumer, "event_id", g.EventID, "attempt_id", g.AttemptID)
}

func checkCompletion(op, contentType string, metadata map[string]string) *Error {
	err := checkText(op, "completion.content_type", contentType)
	for k, v := range metadata {
		if err == nil {
			err = checkText(op, "completion.metadata", k, "completion.metadata", v)
		}
	}
	return err
}

// checkText checks for valid UTF-8. fields alternates between names and values.
func checkText(op string, fields ...string) *Error {
	for i := 0; i < len(fields); i += 2 {
		if !utf8.ValidString(fields[i+1]) { //nolint:gosec // names and values come in pairs, so i+1 is in range
			e := notAppliedError(op, ErrInvalid)
			e.Field, e.Limit = fields[i], limitUTF8
			return e
		}
	}
	return nil
}

// itemOverheadBytes estimates the size of a message without its strings and bodies.
const itemOverheadBytes = 128

func sizeOfClaim(e *Event, s *claimSettings, record *warifuv1.Completion) int {
	n := itemOverheadBytes + len(e.Consumer) + len(e.ID) + len(s.attemptID) + len(s.worker) + len(s.traceID)
	if e.Description != (Description{}) {
		n += 2 * descriptionBytesMax
	}
	for i := range e.Digests {
		n += itemOverheadBytes + len(e.Digests[i].Scheme) + len(e.Digests[i].Value)
	}
	return n + sizeOfCompletion(record) + sizeOfSteps(s.recoveredSteps)
}

func sizeOfGrant(g *Grant) int {
	return itemOverheadBytes + len(g.Consumer) + len(g.EventID) + len(g.AttemptID)
}

func sizeOfCompletion(m *warifuv1.Completion) int {
	if m == nil {
		return 0
	}
	n := itemOverheadBytes + len(m.GetResult()) + len(m.GetContentType())
	for k, v := range m.GetMetadata() {
		n += itemOverheadBytes + len(k) + len(v)
	}
	return n
}
