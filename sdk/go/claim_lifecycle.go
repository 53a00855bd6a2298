package warifu

import (
	"context"
	"errors"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

// Complete stores the outcome of a granted attempt. If it returns nil, the completion
// is durable and later claims return it. [ErrStale] and [ErrResultConflict] mean that
// it was not stored. Resending the same completion is always safe, and can also
// succeed after [ErrInternal] or [ErrReply]. Unlike [Client.Do], Complete does not
// keep resending after it returns.
//
// For an unprotected grant, Complete journals that the work finished and does not call
// the server. It succeeds only once per grant. If the journal cannot be written,
// Complete returns [ErrUnavailable] and the run counts as one that may have happened.
func (c *Client) Complete(ctx context.Context, g Grant, done Completion) error {
	if !c.open.enter() {
		return closed(opComplete)
	}
	defer c.open.exit()
	_, err := c.complete(ctx, &g, &draft{Completion: done})
	return err.std()
}

// left is what a completion left beside what was given with it.
type left struct {
	omitted   Omission  // why the body was left out
	expiresAt time.Time // in the store's time
}

func (c *Client) complete(ctx context.Context, g *Grant, done *draft) (left, *Error) {
	ctx, span := c.begin(ctx, opComplete, g.Consumer)
	if g.Unprotected {
		omitted, err := c.completeAlone(g, done)
		span.ended(err)
		return left{omitted: omitted}, err
	}
	l, err := c.completeOnce(ctx, g, done, false)
	if tooLarge(err, &done.Completion) {
		l, err = c.completeOnce(ctx, g, done, true)
	}
	switch {
	case g.held == nil:
	case err == nil:
		stored := done.leaves(l.omitted)
		c.done(g.held, &stored)
	case errors.Is(err.kind, ErrStale), errors.Is(err.kind, ErrResultConflict):
		c.done(g.held, nil)
	}
	span.ended(err)
	return l, err
}

// leaves is what a completion leaves whose body was left out for that reason, if any.
func (c *Completion) leaves(omitted Omission) Stored {
	s := c.stored()
	if omitted != NotOmitted {
		s.Body, s.Omitted = nil, omitted
	}
	return s
}

// tooLarge recognises the server's refusal of a body above the consumer's
// limit, which only the server knows.
func tooLarge(e *Error, done *Completion) bool {
	return e != nil && errors.Is(e.kind, ErrInvalid) && len(done.Body) > 0 &&
		(e.Field == "result" || strings.HasSuffix(e.Field, ".result"))
}

// completeItem is one completion's message and its parts, as claimItem.
type completeItem struct {
	request    warifuv1.CompleteRequest
	completion warifuv1.Completion
	room       completeRoom
}

func (i *completeItem) fill(g *Grant, done *draft, omit bool) {
	r := &i.request
	r.Consumer, r.EventId, r.AttemptId, r.Fence, r.Completion = g.Consumer, g.EventID, g.AttemptID, g.Fence, &i.completion
	done.fill(&i.completion, omit)
}

// resultBufferMax is the largest result buffer that a recycled call keeps.
const resultBufferMax = 4 << 10

// forget drops what the message points to, except a small result buffer.
func (i *completeItem) forget() {
	buffer := i.completion.GetResult()
	*i = completeItem{}
	if cap(buffer) <= resultBufferMax {
		i.completion.Result = buffer[:0]
	}
}

// completeOnce sends the completion, its body left out if omit says so. When it is
// not answered the call is left behind: a sender may hold it.
func (c *Client) completeOnce(ctx context.Context, g *Grant, done *draft, omit bool) (left, *Error) {
	if err := checkGrant(opComplete, g); err != nil {
		return left{}, err
	}
	if err := checkCompletion(opComplete, done.ContentType, done.Metadata); err != nil {
		return left{}, err
	}
	call := c.completes.get()
	call.item.fill(g, done, omit)
	call.bytes = sizeOfGrant(g) + sizeOfCompletion(&call.item.completion)
	if err := c.completes.do(ctx, call); err != nil {
		return left{}, err
	}
	reply := call.reply.GetComplete()
	l := left{Omission(call.item.completion.GetResultOmitted()), timeOf(reply.GetExpiresAt())} //nolint:gosec // a small enum
	err := readComplete(g, reply)
	call.item.forget()
	c.completes.put(call)
	return l, err
}

func (c *Client) sendCompletes(ctx context.Context, batch []*call[completeItem, *warifuv1.BatchCompleteResult]) ([]*warifuv1.BatchCompleteResult, error) {
	items := make([]*warifuv1.CompleteRequest, len(batch))
	for i, call := range batch {
		items[i] = &call.item.request
	}
	reply, err := c.rpc.BatchComplete(withRooms(ctx, completeRooms(batch)), &warifuv1.BatchCompleteRequest{Items: items})
	return reply.GetResults(), err
}

// Extend renews an unexpired lease for the given duration from now, or for the
// consumer's default lease if the duration is 0. It returns the grant with an updated
// LeaseUntil, which is never earlier than before and never exceeds [Policy.HoldMax].
//
// Extend returns [ErrStale] if the lease has expired or another attempt owns the
// event. An unprotected grant has no lease and is returned unchanged.
func (c *Client) Extend(ctx context.Context, g Grant, lease time.Duration) (Grant, error) {
	if !c.open.enter() {
		return g, closed(opExtend)
	}
	defer c.open.exit()
	if g.Unprotected {
		return g, nil
	}
	err := c.extend(ctx, &g, lease)
	return g, err.std()
}

var errProtocol = errors.New("unsupported protocol version")

type extendItem struct {
	request warifuv1.ExtendItem
	lease   durationpb.Duration
}

func (c *Client) extend(ctx context.Context, g *Grant, lease time.Duration) *Error {
	if err := checkGrant(opExtend, g); err != nil {
		return err
	}
	call := c.extends.get()
	r := &call.item.request
	r.Consumer, r.EventId, r.AttemptId, r.Fence, r.Lease = g.Consumer, g.EventID, g.AttemptID, g.Fence, nil
	if lease != 0 {
		r.Lease = setDuration(&call.item.lease, lease)
	}
	call.bytes = sizeOfGrant(g)
	ctx, span := c.begin(ctx, opExtend, g.Consumer)
	err := c.extends.do(ctx, call)
	if err == nil {
		err = readExtend(g, call.reply.GetExtend(), call.sentAt)
		c.extends.put(call)
	}
	if err == nil && g.held != nil {
		c.holding.Add(g.held.key(), g.AttemptID, g.LeaseUntil)
	}
	span.ended(err)
	return err
}

func (c *Client) sendExtends(ctx context.Context, batch []*call[extendItem, *warifuv1.ExtendResult]) ([]*warifuv1.ExtendResult, error) {
	items := make([]*warifuv1.ExtendItem, len(batch))
	for i, call := range batch {
		items[i] = &call.item.request
	}
	reply, err := c.rpc.Extend(ctx, &warifuv1.ExtendRequest{Items: items})
	if err == nil && reply.GetProtocolVersion() != protocolVersion {
		return nil, errProtocol
	}
	return reply.GetResults(), err
}

// Release gives up a grant without an outcome, so the next claim is granted
// immediately. Call it only if you know that the attempt had no side effects. For an
// unprotected grant, Release journals that nothing happened and does not call the server.
func (c *Client) Release(ctx context.Context, g Grant) error {
	if !c.open.enter() {
		return closed(opRelease)
	}
	defer c.open.exit()
	return c.release(ctx, &g).std()
}

func (c *Client) release(ctx context.Context, g *Grant) *Error {
	if err := checkGrant(opRelease, g); err != nil {
		return err
	}
	if g.Unprotected {
		return c.releaseAlone(g)
	}
	var reply *warifuv1.ReleaseResponse
	request := &warifuv1.ReleaseRequest{Consumer: g.Consumer, EventId: g.EventID, AttemptId: g.AttemptID, Fence: g.Fence}
	ctx, span := c.begin(ctx, opRelease, g.Consumer)
	err := c.single(ctx, opRelease, 0, func(ctx context.Context) (err error) {
		reply, err = c.rpc.Release(ctx, request)
		return err
	})
	if err == nil {
		err = readRelease(g, reply)
	}
	if g.held != nil && err == nil {
		c.denied.Drop(g.held.key(), "") // the lease that a redelivery saw was this one
	}
	if g.held != nil && (err == nil || errors.Is(err.kind, ErrStale)) {
		c.done(g.held, nil)
	}
	span.ended(err)
	return err
}

// Lookup returns an event's record without changing it. If there is no record, its
// State is StateAbsent.
func (c *Client) Lookup(ctx context.Context, consumer, eventID string) (Record, error) {
	if !c.open.enter() {
		return Record{}, closed(opLookup)
	}
	defer c.open.exit()
	record, err := c.lookup(ctx, consumer, eventID)
	return record, err.std()
}

func (c *Client) lookup(ctx context.Context, consumer, eventID string) (Record, *Error) {
	var reply *warifuv1.LookupResponse
	if err := checkText(opLookup, "consumer", consumer, "event_id", eventID); err != nil {
		return Record{}, err
	}
	ctx, span := c.begin(ctx, opLookup, consumer)
	request := &warifuv1.LookupRequest{Consumer: consumer, EventId: eventID}
	err := c.single(ctx, opLookup, 0, func(ctx context.Context) (err error) {
		reply, err = hedge(ctx, c, c.hedging, func(ctx context.Context) (*warifuv1.LookupResponse, error) {
			return c.rpc.Lookup(ctx, request)
		})
		return err
	})
	var record Record
	if err == nil {
		record, err = readLookup(consumer, eventID, reply)
	}
	span.ended(err)
	return record, err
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

func sizeOfGrant(g *Grant) int {
	return itemBytes + len(g.Consumer) + len(g.EventID) + len(g.AttemptID)
}

func sizeOfCompletion(m *warifuv1.Completion) int {
	if m == nil {
		return 0
	}
	n := itemBytes + len(m.GetResult()) + len(m.GetContentType())
	for k, v := range m.GetMetadata() {
		n += itemBytes + len(k) + len(v)
	}
	return n
}
