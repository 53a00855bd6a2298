package warifu

import (
	"math/rand/v2"
	"time"

	"github.com/warifu/warifu/sdk/go/backoff"
)

// ActionKind is what becomes of a message.
type ActionKind uint8

// The kinds.
const (
	// ActionKeep: neither ack nor nack yet. The event may be acted on, and what
	// that comes to decides.
	ActionKeep ActionKind = iota
	// ActionAck: the sender may stop sending.
	ActionAck
	// ActionNack: let the message come again, not before Delay is over.
	ActionNack
	// ActionDeadLetter: put it where somebody looks. Coming again cannot help.
	ActionDeadLetter
	// ActionPark: keep it apart until an operator has resolved the event, or, where
	// the broker cannot, nack it with Delay.
	ActionPark
)

var actionNames = [...]string{"KEEP", "ACK", "NACK", "DEAD_LETTER", "PARK"}

// String returns the kind's name.
func (k ActionKind) String() string { return name(actionNames[:], int(k)) }

// Action is what to do with the message that brought an event.
type Action struct {
	Kind ActionKind
	// Delay, with ActionNack and ActionPark, is how long the message should stay
	// away: at least what the server asked for, up to half more by chance, so that
	// messages do not come back together, and at most NackDelayMax.
	Delay time.Duration
}

// Bounds of an action's delay.
const (
	// NackDelayMin is the least delay where nobody said when to come again.
	NackDelayMin = time.Second
	// NackDelayMend is the least delay where somebody has to mend something first:
	// a key, a consumer, a proxy, the server.
	NackDelayMend = time.Minute
	// ParkDelay is the least delay of an event in doubt.
	ParkDelay = 5 * time.Minute
	// NackDelayMax bounds delays, whatever was asked: an owner may complete long
	// before its lease ends. Brokers take as much.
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

// Disposition says what to do with a message after Claim or Record returned c and
// err. After GRANTED and UNPROTECTED that is ActionKeep: ack when the completion is
// acknowledged, or the unprotected effect has finished, and see what its error says
// otherwise.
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

// DispositionOf says what to do with a message after Do or [DoJSON] returned r and
// err. Acceptance decides before the error does. A handler's own error is nacked,
// whatever its calls for other events came to; so is one that [Retryable] marks.
// Package inbox has a Disposition of its own.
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
