package restoremark

import (
	"errors"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// Kind is what happens to a mark.
type Kind uint8

// The kinds of input. ReportLoss comes from a server, and the others from an operator.
const (
	Set Kind = iota + 1
	Accept
	Withdraw
	ReportLoss
)

// Input is one event in the life of a mark.
type Input struct {
	Kind          Kind
	Now           claim.Time // the store's time
	ClockBehind   bool       // Now is behind real time
	Actor, Reason string

	At, RestoredTo claim.Time     // Set and ReportLoss: the end and the start of the lost interval
	Skew           *time.Duration // Accept: the new skew allowance, if any
	Confirmed      bool           // ReportLoss: the server has proof
	LastWrite      claim.Time     // ReportLoss: the server's last commit before the loss, or 0
}

// Report says what is new about a loss. Servers derive change IDs from its text, so that each report
// of a loss is stored once. The texts must match those of 0.2.0.
type Report string

// The reports.
const (
	NoReport        Report = ""
	LossFound       Report = "finding"
	LossConfirmed   Report = "finding-confirmed"
	WrongWithdrawal Report = "finding-after-withdrawal"
)

// Effects is what the caller of Step must store.
type Effects struct {
	Next   *Mark // nil: the mark stays as it is
	Report Report
}

// The reasons why Step refuses to accept or withdraw a mark.
var (
	ErrNoMark      = errors.New("no restore is marked, so there is nothing to accept or withdraw; if the store was restored, run 'warifu restore mark'")
	ErrSettled     = errors.New("no restore mark is open")
	ErrClockBehind = errors.New("the store's clock is behind this server's, so it could repeat fencing tokens; correct the clocks first")
	ErrNoPrevious  = errors.New("the mark does not record the one that it replaced, so it cannot be withdrawn; accept it with a short skew instead")
)

// Step applies an input to the current mark, which may be nil.
func Step(m *Mark, in *Input) (Effects, error) {
	switch state := StateOf(m); {
	case in.Kind == Set:
		return Effects{Next: set(m, in, in.At)}, nil
	case in.Kind == ReportLoss:
		return reportLoss(m, in), nil
	case state == None:
		return Effects{}, ErrNoMark
	case state == Withdrawn, state == Accepted && in.Kind == Accept && (in.Skew == nil || m.SkewCut == claim.SkewMax-*in.Skew):
		return Effects{}, ErrSettled
	case in.ClockBehind:
		return Effects{}, ErrClockBehind
	case in.Kind == Accept:
		return Effects{Next: accept(*m, in)}, nil
	case m.Previous == nil:
		return Effects{}, ErrNoPrevious
	}
	return Effects{Next: m.Withdraw(in.Actor, in.Reason, in.Now)}, nil
}

// set returns an unsettled mark that covers the losses up to at, and those of m.
func set(m *Mark, in *Input, at claim.Time) *Mark {
	previous := &Mark{At: NoHorizon, Accepted: NoHorizon}
	if m != nil {
		previous = m.trimmed(previousMax)
	}
	return &Mark{
		At: max(at, previous.At), RestoredTo: in.RestoredTo, Actor: in.Actor, Reason: in.Reason, Marked: in.Now,
		ClockBehind: in.ClockBehind, Provisional: in.Kind == ReportLoss, Confirmed: in.Confirmed, Previous: previous,
	}
}

func accept(m Mark, in *Input) *Mark {
	if m.ClockBehind { // the mark was dated by that clock, so it is too early
		m.At, m.ClockBehind = max(m.At, in.Now), false
	}
	if in.Skew != nil {
		m.SkewCut = claim.SkewMax - *in.Skew
	}
	m.Accepted, m.AcceptedBy, m.AcceptReason, m.Withdrawn = in.Now, in.Actor, in.Reason, nil
	return &m
}

// reportLoss keeps a server that learns of a loss late from reopening a settled mark, unless it can
// disprove a withdrawal. The mark that it then sets is confirmed, so a second withdrawal is final.
func reportLoss(m *Mark, in *Input) Effects {
	switch state := StateOf(m); {
	case !m.SetAfter(in.LastWrite, in.Now):
		return Effects{Next: set(m, in, in.At), Report: LossFound}
	case in.Confirmed && m.Withdrawn != nil:
		if m.Withdrawn.Confirmed || m.covers(in.LastWrite, in.Now) {
			return Effects{Report: WrongWithdrawal}
		}
		return Effects{Next: set(m, in, m.Withdrawn.At), Report: WrongWithdrawal}
	case state == Accepted, state == Withdrawn:
		return Effects{}
	case state == Provisional && in.Confirmed && !m.Confirmed:
		return Effects{Report: LossConfirmed}
	}
	return Effects{Report: LossFound}
}
