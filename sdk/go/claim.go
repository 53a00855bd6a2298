package warifu

import (
	"context"
	"crypto/sha256"
	"maps"
	"time"
	"unicode/utf8"

	"github.com/google/uuid"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

// ClaimOption configures a single claim.
type ClaimOption interface{ applyClaim(*claimSettings) }

type claimSettings struct {
	attemptID string
	worker    string
	traceID   string
	ours      bool // nobody else knows the attempt ID
	lease     time.Duration
	wait      time.Duration
	closed    bool // this client is stricter than the consumer's policy, or has to be
	known     bool // this client has run the event, so the claim must not fail open
}

type claimOptionFunc func(*claimSettings)

func (f claimOptionFunc) applyClaim(s *claimSettings) { f(s) }

// WithAttemptID sets the attempt's UUID. Use it to retry a claim yourself after
// [ErrOutcomeUnknown] or a restart. The ID must be random and must not be shared
// between attempts. By default, each call generates a new one.
func WithAttemptID(id string) ClaimOption {
	return claimOptionFunc(func(s *claimSettings) { s.attemptID = id })
}

// WithLease sets the lease duration, after which another attempt may take over. It
// must be between 1 s and 24 h, and within the consumer's maximum. The default is the
// consumer's default lease, normally 30 s. Do renews the lease while its handler runs.
func WithLease(d time.Duration) ClaimOption {
	return claimOptionFunc(func(s *claimSettings) { s.lease = d })
}

// WithWait makes the server wait up to d, at most 30 s, for another attempt to finish
// before it returns InProgress. Claims that wait are not batched. The wait does not
// count against the lease, which starts when it is granted.
func WithWait(d time.Duration) ClaimOption {
	return claimOptionFunc(func(s *claimSettings) { s.wait = d })
}

// WithTraceID sets the trace ID that appears in the event's history. The default is
// the trace of the OpenTelemetry span in the call's context, if there is one. A zero
// ID selects the default.
func WithTraceID(id trace.TraceID) ClaimOption {
	text := traceText(id)
	return claimOptionFunc(func(s *claimSettings) { s.traceID = text })
}

func traceText(id trace.TraceID) string {
	if !id.IsValid() {
		return ""
	}
	return id.String()
}

func settings(opts []ClaimOption) claimSettings {
	var s claimSettings
	if len(opts) > 0 {
		s = applied(opts)
	}
	if s.attemptID == "" {
		s.attemptID, s.ours = uuid.NewString(), true
	}
	return s
}

// applied is apart from settings so that claims without options allocate none.
func applied(opts []ClaimOption) claimSettings {
	var s claimSettings
	for _, o := range opts {
		o.applyClaim(&s)
	}
	return s
}

// Claim requests permission to process an event. Every decision, not only Granted, is
// returned with a nil error. If the error is not nil, do not process the event. After
// Granted, call [Client.Complete] or [Client.Release]. [Client.Do] does this for you.
//
// If the server or its store is unavailable and the failure policy is FAIL_OPEN, the
// client decides locally. It returns Duplicate or Mismatch for an event in its cache
// of completions, and InProgress for an event it is processing. Otherwise it returns
// Unprotected, with a grant that has no lease or fencing token.
//
// For an unprotected grant, call Complete to journal that the work finished, or
// Release to journal that nothing happened. A grant with neither is journaled as a
// run that may have happened. The client reconciles the journal when the server
// recovers. Until then, it decides claims for those events from the journal, whatever
// the failure policy is by then.
func (c *Client) Claim(ctx context.Context, e Event, opts ...ClaimOption) (Claim, error) {
	if !c.open.enter() {
		return Claim{}, closed(opClaim)
	}
	defer c.open.exit()
	var answer Claim
	err := c.claim(ctx, &e, settings(opts), nil, &answer)
	return answer, err.std()
}

// Record claims an event and, if the claim is granted, completes it in the same
// durable write and sets Grant.Recorded. Call it before the side effect for
// at-most-once processing. Calling it afterwards detects a repeated effect but does
// not prevent it.
//
// If the claim fails open, Record returns Unprotected without a grant. The client
// cannot know whether the effect happened, so it journals a run that may have
// happened. Reconciliation never treats such a run as a completion. To have the
// completion stored after an outage, use Claim and Complete instead.
func (c *Client) Record(ctx context.Context, e Event, done Completion, opts ...ClaimOption) (Claim, error) {
	if !c.open.enter() {
		return Claim{}, closed(opClaim)
	}
	defer c.open.exit()
	s := settings(opts)
	var answer Claim
	err := c.claim(ctx, &e, s, done.message(false), &answer)
	if tooLarge(err, &done) {
		err = c.claim(ctx, &e, s, done.message(true), &answer)
	}
	return answer, err.std()
}

// claimItem is one claim's message and the parts it points to, kept together so
// that a claim costs no allocation. Nothing of it is the caller's memory: the
// caller may leave, and change that, while a sender still reads.
type claimItem struct {
	request warifuv1.ClaimRequest
	ours    bool
	time    timestamppb.Timestamp
	lease   durationpb.Duration
	wait    durationpb.Duration
	digests []warifuv1.Digest
	refs    []*warifuv1.Digest
	values  []byte // of the digests
	room    replyRoom
}

func (i *claimItem) fill(e *Event, s *claimSettings, record *warifuv1.Completion) {
	i.ours = s.ours
	r := &i.request
	r.Consumer, r.EventId, r.AttemptId, r.Record = e.Consumer, e.ID, s.attemptID, record
	r.HistoryWorker, r.HistoryTraceId = s.worker, s.traceID
	r.EventTime, r.Lease, r.Wait, r.Digests = nil, nil, nil, nil
	r.OnUnavailable = warifuv1.OnUnavailable_ON_UNAVAILABLE_UNSPECIFIED
	if s.closed {
		r.OnUnavailable = warifuv1.OnUnavailable_ON_UNAVAILABLE_FAIL_CLOSED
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

// forget lets go of what the message points to.
func (i *claimItem) forget() {
	r := &i.request
	r.Consumer, r.EventId, r.AttemptId, r.HistoryTraceId, r.Record, r.Digests = "", "", "", "", nil, nil
	for n := range i.digests {
		i.digests[n].Scheme, i.digests[n].Value = "", nil
	}
	i.room = replyRoom{}
}

func setDuration(to *durationpb.Duration, d time.Duration) *durationpb.Duration {
	to.Seconds, to.Nanos = int64(d/time.Second), int32(d%time.Second)
	return to
}

// claim fills answer, which stays empty after an error. Returning a Claim through every
// layer would copy it onto stacks that have left the CPU's cache during the request.
func (c *Client) claim(ctx context.Context, e *Event, s claimSettings, record *warifuv1.Completion, answer *Claim) *Error {
	if err := checkClaim(e, &s, record); err != nil {
		return err
	}
	ctx, span := c.begin(ctx, opClaim, e.Consumer)
	// The trace ID travels in the claim, because a batch has one traceparent header.
	if s.worker = c.worker; s.traceID == "" {
		s.traceID = traceText(trace.SpanContextFromContext(ctx).TraceID())
	}
	var err *Error
	if abandoned := c.abandoned.find(e); abandoned != nil {
		err = c.reclaim(ctx, e, s, record, abandoned, answer)
	} else {
		err = c.claimWithPending(ctx, e, s, record, answer)
	}
	// After an error of another operation, the attempt may carry a pending completion.
	if err != nil && err.Op == opClaim && !err.NotApplied && s.ours && record == nil {
		c.abandoned.add(&Grant{Consumer: e.Consumer, EventID: e.ID, AttemptID: s.attemptID})
	}
	span.claimed(answer, err)
	return err
}

// ask makes the claim, with others or alone.
func (c *Client) ask(ctx context.Context, e *Event, s claimSettings, record *warifuv1.Completion, answer *Claim) (err *Error) {
	if s.wait != 0 {
		*answer, err = c.claimAlone(ctx, e, s, record)
		return err
	}
	call := c.claims.get()
	call.item.fill(e, &s, record)
	call.bytes = sizeOfClaim(e, &s, record)
	if err := c.claims.do(ctx, call); err != nil {
		return err // the call is left behind: a sender may hold it
	}
	*answer, err = readClaim(&call.item.request, call.reply.GetClaim(), call.sentAt)
	call.item.forget()
	c.claims.put(call)
	return err
}

// Limits that are checked before sending, because one message that cannot be
// encoded would fail all that travel with it. All others are the server's.
const notUTF8 = "valid UTF-8"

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

// checkText takes fields and their texts by turns.
func checkText(op string, fields ...string) *Error {
	for i := 0; i < len(fields); i += 2 {
		if !utf8.ValidString(fields[i+1]) { //nolint:gosec // they come in pairs
			e := answered(op, ErrInvalid)
			e.Field, e.Limit = fields[i], notUTF8
			return e
		}
	}
	return nil
}

func sizeOfClaim(e *Event, s *claimSettings, record *warifuv1.Completion) int {
	n := itemBytes + len(e.Consumer) + len(e.ID) + len(s.attemptID) + len(s.worker) + len(s.traceID)
	for i := range e.Digests {
		n += itemBytes + len(e.Digests[i].Scheme) + len(e.Digests[i].Value)
	}
	return n + sizeOfCompletion(record)
}

func (c *Client) sendClaims(ctx context.Context, batch []*call[claimItem, *warifuv1.BatchClaimResult]) ([]*warifuv1.BatchClaimResult, error) {
	items := make([]*warifuv1.ClaimRequest, len(batch))
	for i, call := range batch {
		items[i] = &call.item.request
	}
	reply, err := c.rpc.BatchClaim(withRooms(ctx, claimRooms(batch)), &warifuv1.BatchClaimRequest{Items: items})
	return reply.GetResults(), err
}

// resultBytesMax is the contract's hard cap for a result.
const resultBytesMax = 512 << 10

// message returns the completion for the wire.
func (c *Completion) message(omit bool) *warifuv1.Completion {
	m := &warifuv1.Completion{}
	c.fill(m, omit)
	return m
}

// fill makes m, which is empty, the completion for the wire, a copy: see claimItem.
// Bodies above every limit, and those the server found too large, are left out;
// their digest lets a resend be recognised.
func (c *Completion) fill(m *warifuv1.Completion, omit bool) {
	m.Outcome, m.ContentType, m.Metadata = warifuv1.Outcome(c.stored().Outcome), c.ContentType, maps.Clone(c.Metadata)
	if omit || len(c.Body) > resultBytesMax {
		sum := sha256.Sum256(c.Body)
		m.ResultSha256, m.ResultOmitted = sum[:], warifuv1.ResultOmitted_RESULT_OMITTED_TOO_LARGE
		return
	}
	m.Result = append(m.Result[:0], c.Body...)
}
