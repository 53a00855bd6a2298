package warifu

import (
	"math/rand/v2"
	"time"

	"github.com/warifu/warifu/internal/backoff"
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
func (k ActionKind) String() string { return name(actionNames[:], int(k)) }

// Action tells a consumer what to do with the message that delivered an event.
type Action struct {
	Kind ActionKind
	// Delay is the redelivery delay for ActionNack and ActionPark. It is the delay the
	// server requested, or the minimum below if that is longer, plus up to 50% jitter.
	// It never exceeds NackDelayMax.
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

// delay is pure; spread in [0,1) says how much of the half is added.
func delay(asked, least time.Duration, spread float64) time.Duration {
	d := min(max(asked, least), NackDelayMax/3*2)
	return backoff.Jitter(d, d+d/2, spread)
}

// rule is a row of the contract's table.
type rule struct {
	kind  ActionKind
	least time.Duration
}

func (r rule) action(asked time.Duration, spread float64) Action {
	if r.least == 0 {
		return Action{Kind: r.kind}
	}
	return Action{r.kind, delay(asked, r.least, spread)}
}

var (
	ruleAck        = rule{kind: ActionAck}
	ruleDeadLetter = rule{kind: ActionDeadLetter}
	rulePark       = rule{ActionPark, ParkDelay}
	ruleNack       = rule{ActionNack, NackDelayMin}
	ruleMend       = rule{ActionNack, NackDelayMend}
)

// rules are the errors that are not just nacked.
var rules = map[error]rule{
	ErrMismatch: ruleDeadLetter, ErrTooOld: ruleDeadLetter, ErrInvalid: ruleDeadLetter,
	ErrInDoubt:         rulePark,
	ErrUnauthenticated: ruleMend, ErrPermissionDenied: ruleMend, ErrUnknownConsumer: ruleMend,
	ErrReply: ruleMend, ErrInternal: ruleMend,
}

// Disposition returns the action for a message after [Client.Claim] or [Client.Record]
// returned c and err. It returns ActionKeep for Granted and Unprotected unless
// c.Accepted is set. In that case, process the event and ack once the completion
// succeeds or the unprotected work has finished.
func Disposition(c Claim, err error) Action { return disposition(&c, err, rand.Float64()) }

func disposition(c *Claim, err error, spread float64) Action {
	if c.Accepted {
		return ruleAck.action(0, spread)
	}
	if err != nil {
		return ofError(err, spread)
	}
	switch c.Decision {
	case Granted, Unprotected:
		return Action{Kind: ActionKeep}
	case Duplicate:
		return ruleAck.action(0, spread)
	case InProgress, Mismatch, InDoubt, TooOld:
		return ofError(c.refusal(), spread)
	case Undecided:
	}
	return ruleNack.action(0, spread)
}

// DispositionOf returns the action for a message after [Client.Do] or [DoJSON]
// returned r and err. If r.Accepted is set, the action is ActionAck regardless of err.
// A handler's own error gives ActionNack, even if it is marked [Retryable] or wraps
// an error from a call for another event. For package inbox, use inbox.Disposition.
func DispositionOf(r Result, err error) Action { return dispositionOf(&r, err, rand.Float64()) }

func dispositionOf(r *Result, err error, spread float64) Action {
	if r.Accepted {
		return ruleAck.action(0, spread)
	}
	return ofError(err, spread)
}

// ofError is the action after an error: that of a call for the event itself, not of
// one that a handler made.
func ofError(err error, spread float64) Action {
	called, ok := verdict[*Error](err)
	if !ok {
		return ruleNack.action(0, spread)
	}
	r, special := rules[called.kind]
	if !special {
		r = ruleNack
	}
	return r.action(called.RetryAfter, spread)
}
