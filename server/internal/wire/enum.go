package wire

import (
	"slices"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/storage/claim"
)

// These tables map the enums of package claim to the API's.
var (
	decisions = [...]warifuv1.Decision{
		claim.Granted: warifuv1.Decision_DECISION_GRANTED, claim.Duplicate: warifuv1.Decision_DECISION_DUPLICATE,
		claim.HeldByOther: warifuv1.Decision_DECISION_IN_PROGRESS, claim.Mismatch: warifuv1.Decision_DECISION_MISMATCH,
		claim.Doubtful: warifuv1.Decision_DECISION_IN_DOUBT, claim.TooOld: warifuv1.Decision_DECISION_TOO_OLD,
		claim.Unprotected: warifuv1.Decision_DECISION_UNPROTECTED, claim.Deferred: warifuv1.Decision_DECISION_DEFERRED,
	}
	takeovers = [...]warifuv1.Takeover{
		claim.NoTakeover: warifuv1.Takeover_TAKEOVER_UNSPECIFIED, claim.LeaseLapsed: warifuv1.Takeover_TAKEOVER_LEASE_LAPSED,
		claim.AttemptReleased: warifuv1.Takeover_TAKEOVER_RELEASED,
	}
	states = [...]warifuv1.State{
		claim.Absent: warifuv1.State_STATE_ABSENT, claim.InProgress: warifuv1.State_STATE_IN_PROGRESS,
		claim.Released: warifuv1.State_STATE_RELEASED, claim.InDoubt: warifuv1.State_STATE_IN_DOUBT,
		claim.Completed: warifuv1.State_STATE_COMPLETED, claim.Forgotten: warifuv1.State_STATE_FORGOTTEN,
	}
	statuses = [...]warifuv1.Status{
		claim.OK: warifuv1.Status_STATUS_OK, claim.Stale: warifuv1.Status_STATUS_STALE,
		claim.ResultConflict: warifuv1.Status_STATUS_RESULT_CONFLICT,
	}
	outcomes = [...]warifuv1.Outcome{
		claim.Succeeded: warifuv1.Outcome_OUTCOME_SUCCEEDED, claim.Rejected: warifuv1.Outcome_OUTCOME_REJECTED,
	}
	omissions = [...]warifuv1.ResultOmitted{
		claim.NotOmitted: warifuv1.ResultOmitted_RESULT_OMITTED_UNSPECIFIED, claim.TooLarge: warifuv1.ResultOmitted_RESULT_OMITTED_TOO_LARGE,
		claim.Shredded: warifuv1.ResultOmitted_RESULT_OMITTED_SHREDDED, claim.BatchBudget: warifuv1.ResultOmitted_RESULT_OMITTED_BATCH_BUDGET,
		claim.StoreFull: warifuv1.ResultOmitted_RESULT_OMITTED_STORE_FULL, claim.Unreadable: warifuv1.ResultOmitted_RESULT_OMITTED_UNREADABLE,
		claim.RanUnprotected: warifuv1.ResultOmitted_RESULT_OMITTED_UNPROTECTED,
	}
)

// Enum returns table[i], or the unspecified value if i is out of range.
func Enum[E ~int32, I ~uint8](table []E, i I) E {
	if int(i) < len(table) {
		return table[i]
	}
	return 0
}

// State converts a record state.
func State(s claim.State) warifuv1.State { return Enum(states[:], s) }

// Decision converts a decision.
func Decision(d claim.Decision) warifuv1.Decision { return Enum(decisions[:], d) }

// Status converts the status of a completion, extension, release or save.
func Status(s claim.Status) warifuv1.Status { return Enum(statuses[:], s) }

// ParseState returns false unless s is a state that a stored record can have.
func ParseState(s warifuv1.State) (claim.State, bool) {
	i := slices.Index(states[:], s)
	return claim.State(i), i > int(claim.Absent) //nolint:gosec // an index into states
}

// ParseOutcome returns false if o is unspecified or unknown.
func ParseOutcome(o warifuv1.Outcome) (claim.Outcome, bool) {
	i := slices.Index(outcomes[:], o)
	return claim.Outcome(i), i > 0 //nolint:gosec // an index into outcomes
}

func onLeaseLoss(hold bool) warifuv1.OnLeaseLoss {
	if hold {
		return warifuv1.OnLeaseLoss_ON_LEASE_LOSS_HOLD
	}
	return warifuv1.OnLeaseLoss_ON_LEASE_LOSS_REGRANT
}
