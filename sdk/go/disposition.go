package warifu

import (
	"math/rand/v2"
	"time"

	"github.com/warifu/warifu/sdk/go/internal/marks"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// ActionKind is what to do with a broker message.
type ActionKind uint8

// Action kinds.
const (
	// ActionKeep means neither ack nor nack yet. Process the event first.
	ActionKeep ActionKind = iota
	// ActionAck means acknowledge the message.
	ActionAck
	// ActionNack means have the broker redeliver the message after Action.Delay.
	ActionNack
	// ActionDeadLetter means move the message to a dead-letter queue. Redelivery cannot help.
	ActionDeadLetter
	// ActionPark means set the message aside until an operator resolves the event. If
	// the broker cannot do that, nack it with Action.Delay.
	ActionPark
)

var actionNames = [...]string{"KEEP", "ACK", "NACK", "DEAD_LETTER", "PARK"}

// String returns the kind's name, such as "ACK".
func (k ActionKind) String() string { return enumName(actionNames[:], int(k)) }

// Action tells a consumer what to do with the message that delivered an event.
type Action struct {
	Kind ActionKind
	// Delay is the redelivery delay for ActionNack and ActionPark. It is the delay that the server
	// requested, but at least NackDelayMin, NackDelayMend or ParkDelay, depending on the cause. Up
	// to 50% jitter is added. It never exceeds NackDelayMax.
	Delay time.Duration
}

// Bounds of [Action.Delay].
const (
	// NackDelayMin is the minimum delay of a nack.
	NackDelayMin = time.Second
	// NackDelayMend is the minimum delay after an error that an operator must fix,
	// such as a bad API key, an undeclared consumer, or a broken proxy or server.
	NackDelayMend = time.Minute
	// ParkDelay is the minimum delay for an event in doubt.
	ParkDelay = 5 * time.Minute
	// NackDelayMax caps every delay, because the lease holder may complete long before
	// its lease expires. It is also within the delay limits of common brokers.
	NackDelayMax = 15 * time.Minute
)

// redeliveryDelay adds up to 50% to the longer of the two delays. jitter is in [0,1).
func redeliveryDelay(retryAfter, delayMin time.Duration, jitter float64) time.Duration {
	d := min(max(retryAfter, delayMin), NackDelayMax/3*2)
	return backoff.Jitter(d, d+d/2, jitter)
}

// actionRule is an Action before its delay is computed.
type actionRule struct {
	kind     ActionKind
	delayMin time.Duration
}

func (r actionRule) action(retryAfter time.Duration, jitter float64) Action {
	if r.delayMin == 0 {
		return Action{Kind: r.kind}
	}
	return Action{r.kind, redeliveryDelay(retryAfter, r.delayMin, jitter)}
}

var (
	ruleAck           = actionRule{kind: ActionAck}
	ruleDeadLetter    = actionRule{kind: ActionDeadLetter}
	rulePark          = actionRule{ActionPark, ParkDelay}
	ruleNack          = actionRule{ActionNack, NackDelayMin}
	ruleNeedsOperator = actionRule{ActionNack, NackDelayMend}
)

// errorRules lists the errors that need something other than ruleNack.
var errorRules = map[error]actionRule{
	ErrMismatch: ruleDeadLetter, ErrTooOld: ruleDeadLetter, ErrInvalid: ruleDeadLetter,
	ErrInDoubt:         rulePark,
	ErrUnauthenticated: ruleNeedsOperator, ErrPermissionDenied: ruleNeedsOperator, ErrUnknownConsumer: ruleNeedsOperator,
	ErrReply: ruleNeedsOperator, ErrInternal: ruleNeedsOperator,
}

// Disposition returns the action for a message after [Client.Claim] or [Client.Record] returned c
// and err.
//
// It returns ActionKeep for Granted and Unprotected unless c.Accepted is set. After ActionKeep,
// process the event and ack once the completion succeeds or the unprotected work has finished.
func Disposition(c Claim, err error) Action { return disposition(&c, err, rand.Float64()) }

func disposition(c *Claim, err error, jitter float64) Action {
	if c.Accepted {
		return ruleAck.action(0, jitter)
	}
	if err != nil {
		return errorAction(err, jitter)
	}
	switch c.Decision {
	case Granted, Unprotected:
		return Action{Kind: ActionKeep}
	case Duplicate:
		return ruleAck.action(0, jitter)
	case InProgress, Mismatch, InDoubt, TooOld:
		return errorAction(c.decisionError(), jitter)
	case Undecided:
	}
	return ruleNack.action(0, jitter)
}

// DispositionOf returns the action for a message after [Client.Do] or [DoJSON]
// returned r and err. If r.Accepted is set, the action is ActionAck regardless of err.
// A handler's own error gives ActionNack, even if it is marked [Retryable] or wraps
// an error from a call for another event. For package inbox, use inbox.Disposition.
//
// [ErrMismatch], [ErrTooOld] and [ErrInvalid] give ActionDeadLetter, and [ErrInDoubt] gives
// ActionPark. Every other error gives ActionNack. Its delay is at least [NackDelayMend] for
// [ErrUnauthenticated], [ErrPermissionDenied], [ErrUnknownConsumer], [ErrReply] and [ErrInternal].
func DispositionOf(r Result, err error) Action { return dispositionOf(&r, err, rand.Float64()) }

func dispositionOf(r *Result, err error, jitter float64) Action {
	if r.Accepted {
		return ruleAck.action(0, jitter)
	}
	return errorAction(err, jitter)
}

// errorAction returns the action for err. It ignores errors from a handler's nested calls.
func errorAction(err error, jitter float64) Action {
	callErr, ok := marks.Find[*Error](err)
	if !ok {
		return ruleNack.action(0, jitter)
	}
	r, special := errorRules[callErr.kind]
	if !special {
		r = ruleNack
	}
	return r.action(callErr.RetryAfter, jitter)
}
