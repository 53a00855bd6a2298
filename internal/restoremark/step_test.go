package restoremark

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// A restore mark is a time before which the store may have lost records. A server that suspects or proves a
// loss sets a provisional mark, and an operator sets an open one. An operator then accepts or withdraws it.
//
// Accepting makes the loss final, with a margin for clock skew. Withdrawing returns to the previous mark,
// or to NoHorizon if there was none.
//
// The inputs of these tests concern a loss between the times 100 and 200. They are applied at the times
// 1000, 1010 and so on.
var (
	setMark        = Input{Kind: Set, At: 200}
	acceptMark     = Input{Kind: Accept}
	acceptWithSkew = Input{Kind: Accept, Skew: new(time.Second)}
	withdraw       = Input{Kind: Withdraw}
	suspect        = Input{Kind: ReportLoss, At: 200, LastWrite: 100}
	// A server that was paused dates the end of the loss by when it woke.
	prove = Input{Kind: ReportLoss, At: 900, LastWrite: 100, Confirmed: true}
)

// applyAll returns the mark after the inputs, and the result of the last one.
func applyAll(inputs ...Input) (m *Mark, last Effects, err error) {
	for i, in := range inputs {
		in.Now = claim.Time(1000 + 10*i)
		if last, err = Step(m, &in); last.Next != nil {
			m = last.Next
		}
	}
	return m, last, err
}

func TestStepGivesEachSequenceOfInputsItsStateAndEffects(t *testing.T) {
	t.Parallel()
	// This is a second loss, of a write that came after the first two inputs.
	laterLoss := Input{Kind: ReportLoss, At: 1016, LastWrite: 1015, Confirmed: true}
	for name, c := range map[string]struct {
		inputs []Input
		state  State
		at     claim.Time // the mark's time
		writes bool       // the last input changes the stored mark
		report Report     // what the last input reports to the operator
		err    error
	}{
		// inputs, state, at, writes, report, err
		"an operator marks":                           {[]Input{setMark}, Open, 200, true, NoReport, nil},
		"the first report":                            {[]Input{suspect}, Provisional, 200, true, LossFound, nil},
		"a second report":                             {[]Input{suspect, suspect}, Provisional, 200, false, LossFound, nil},
		"a report under an open mark":                 {[]Input{setMark, prove}, Open, 200, false, LossFound, nil},
		"proof of a suspicion":                        {[]Input{suspect, prove}, Provisional, 200, false, LossConfirmed, nil},
		"acceptance":                                  {[]Input{suspect, acceptMark}, Accepted, 200, true, NoReport, nil},
		"a repeated acceptance":                       {[]Input{suspect, acceptWithSkew, acceptWithSkew}, Accepted, 200, false, NoReport, ErrSettled},
		"a new skew":                                  {[]Input{suspect, acceptMark, acceptWithSkew}, Accepted, 200, true, NoReport, nil},
		"proof after the acceptance":                  {[]Input{suspect, acceptMark, prove}, Accepted, 200, false, NoReport, nil},
		"withdrawal":                                  {[]Input{suspect, withdraw}, Withdrawn, NoHorizon, true, NoReport, nil},
		"acceptance after the withdrawal":             {[]Input{suspect, withdraw, acceptMark}, Withdrawn, NoHorizon, false, NoReport, ErrSettled},
		"suspicion after the withdrawal":              {[]Input{suspect, withdraw, suspect}, Withdrawn, NoHorizon, false, NoReport, nil},
		"proof after the withdrawal":                  {[]Input{suspect, withdraw, prove}, Provisional, 200, true, WrongWithdrawal, nil},
		"proof after a second withdrawal":             {[]Input{suspect, withdraw, prove, withdraw, prove}, Withdrawn, NoHorizon, false, WrongWithdrawal, nil},
		"withdrawal despite proof":                    {[]Input{prove, withdraw, prove}, Withdrawn, NoHorizon, false, WrongWithdrawal, nil},
		"proof of a loss that an earlier mark covers": {[]Input{suspect, acceptMark, setMark, withdraw, prove}, Withdrawn, 200, false, WrongWithdrawal, nil},
		"withdrawal uncovers a mark":                  {[]Input{suspect, setMark, withdraw}, Provisional, 200, true, NoReport, nil},
		"a loss after the acceptance":                 {[]Input{suspect, acceptMark, laterLoss}, Provisional, 1016, true, LossFound, nil},
		"a loss after the withdrawal":                 {[]Input{suspect, withdraw, laterLoss}, Provisional, 1016, true, LossFound, nil},
		// A report without a last write, as after a restored dump, always counts as a new loss.
		"a restored dump":        {[]Input{suspect, acceptMark, {Kind: ReportLoss, At: 300}}, Provisional, 300, true, LossFound, nil},
		"nothing to accept":      {[]Input{acceptMark}, None, 0, false, NoReport, ErrNoMark},
		"a clock that is behind": {[]Input{setMark, {Kind: Accept, ClockBehind: true}}, Open, 200, false, NoReport, ErrClockBehind},
		// The mark was dated by a clock that was behind, so it moves to the time of the acceptance.
		"a corrected clock": {[]Input{{Kind: Set, At: 200, ClockBehind: true}, acceptMark}, Accepted, 1010, true, NoReport, nil},
	} {
		m, last, err := applyAll(c.inputs...)
		if StateOf(m) != c.state || m != nil && m.At != c.at || (last.Next != nil) != c.writes || last.Report != c.report || !errors.Is(err, c.err) {
			t.Errorf("%s: got state %d, mark %+v, effects %+v and error %v; want %+v", name, StateOf(m), m, last, err, c)
		}
	}
}

// Withdrawing needs the previous mark, which this stored mark does not record.
func TestMarkWithoutAPredecessorCannotBeWithdrawn(t *testing.T) {
	t.Parallel()
	if _, err := Step(&Mark{At: 200}, &withdraw); !errors.Is(err, ErrNoPrevious) {
		t.Errorf("got %v, want ErrNoPrevious", err)
	}
}

// The mark was set at 1001, after the store's present time of 1000, so it cannot be about this loss.
func TestMarkFromTheFutureDoesNotCoverALoss(t *testing.T) {
	t.Parallel()
	in := suspect
	in.Now = 1000
	if got, _ := Step(&Mark{At: 50, Marked: 1001, Accepted: 1002}, &in); StateOf(got.Next) != Provisional {
		t.Errorf("got %+v, want a provisional mark", got)
	}
}

func TestAllShortHistoriesKeepTheInvariants(t *testing.T) {
	t.Parallel()
	const depth = 5
	var explore func(history []Input)
	explore = func(history []Input) {
		before, _, _ := applyAll(history...)
		for _, in := range []Input{setMark, acceptMark, acceptWithSkew, withdraw, suspect, prove} {
			next := slices.Concat(history, []Input{in})
			after, _, _ := applyAll(next...)
			if err := checkStep(before, &in, after); err != nil {
				t.Fatalf("%v after %+v", err, next)
			}
			if len(next) < depth {
				explore(next)
			}
		}
	}
	explore(nil)
}

// checkStep checks the invariants of one transition.
func checkStep(before *Mark, in *Input, after *Mark) error {
	var stored *Mark
	doc, err := json.Marshal(after)
	if err = errors.Join(err, json.Unmarshal(doc, &stored)); err != nil {
		return err
	}
	// An operator may withdraw a mark in spite of proof.
	overruled := StateOf(after) == Withdrawn && after.Withdrawn.Confirmed
	switch {
	case !reflect.DeepEqual(stored, after):
		return fmt.Errorf("the stored form %s loses state", doc)
	case in.Kind != Withdraw && before != nil && after.At < before.At:
		return errors.New("the mark's time went back without a withdrawal")
	case in.Kind == ReportLoss && in.Confirmed && after.At < 200 && !overruled:
		return errors.New("a proven loss has no mark")
	case in.Kind == ReportLoss && StateOf(before) == Accepted && StateOf(after) != Accepted:
		return errors.New("a late report reopened an accepted mark")
	case in.Kind == ReportLoss && StateOf(after) != StateOf(before) && StateOf(after) != Provisional:
		return errors.New("a server made a final decision")
	}
	return nil
}
