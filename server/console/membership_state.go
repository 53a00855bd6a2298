package console

import (
	"cmp"
	"time"

	"github.com/warifu/warifu/server/internal/session"
	"github.com/warifu/warifu/storage/claim"
)

const (
	// checkEvery is the age at which a person's groups are checked again. Groups that are older than
	// membershipAgeMax give no access. The difference lets sessions outlast an outage of the provider.
	checkEvery       = 5 * time.Minute
	membershipAgeMax = 15 * time.Minute
	// checkLease covers a check's requests to the provider and the store.
	checkLease = 40 * time.Second
	// checkBackoff is the delay after a failed check.
	checkBackoff = 15 * time.Second
)

// checkState is the state of a session's membership check.
type checkState string

const (
	checkIdle checkState = ""
	// checkRunning is a lease. Only its holder uses the refresh token, because a provider that
	// rotates these tokens ends the access if one is used twice.
	checkRunning      checkState = "running"
	checkFailed       checkState = "failed"
	checkNeedsBrowser checkState = "browser"
)

// membershipCheck is part of the stored session, so that all servers follow it.
type membershipCheck struct {
	State checkState `json:"state"`
	// Since is when the state began.
	Since claim.Time `json:"since"`
	// Holder is random, so that two attempts to take the lease never write the same record.
	Holder string `json:"holder,omitempty"`
}

// checkStep is what a request must do about its session's groups.
type checkStep int

const (
	proceed checkStep = iota
	runCheck
	awaitCheck
	refuseUnconfirmed
	confirmInBrowser
)

// nextCheckStep decides for a request at the given store time. Ages go through Abs, so that a clock
// that is set back extends nothing.
func (r *sessionRecord) nextCheckStep(now claim.Time) checkStep {
	if now.Sub(r.LastChecked()).Abs() < checkEvery {
		return proceed
	}
	var blocked checkStep
	switch state, age := r.Check.State, now.Sub(r.Check.Since).Abs(); {
	case state == checkNeedsBrowser:
		blocked = confirmInBrowser
	case state == checkRunning && age < checkLease:
		blocked = awaitCheck
	case state == checkFailed && age < checkBackoff:
		blocked = refuseUnconfirmed
	default:
		return runCheck
	}
	if r.groupsValid(now) {
		return proceed
	}
	return blocked
}

func (r *sessionRecord) groupsValid(now claim.Time) bool {
	return now.Sub(r.LastChecked()).Abs() < membershipAgeMax
}

// confirm records what a new session of the same person would get. Person and KeyID stay, because
// the audit log and the session's token use them.
func (r *sessionRecord) confirm(fresh *session.Owner, now claim.Time) {
	r.Name = cmp.Or(fresh.Name, r.Name)
	r.Groups, r.Group, r.GroupKeyID = fresh.Groups, fresh.Group, fresh.ActingKeyID()
	r.Checked, r.Check = now, membershipCheck{}
}
