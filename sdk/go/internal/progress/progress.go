// Package progress has what the consumer loop exchanges with an event's record, in Warifu or in an inbox:
// the gate of a claim, the crashes and the schedule that it finds, and the report of a failure.
package progress

import "time"

// Gate is the progress that a claim accepts. The zero value accepts a run that is due, and no crash.
type Gate struct {
	// CrashesMax is the most crashes that the claim accepts.
	CrashesMax uint32
	// Restart accepts any progress, and drops it.
	Restart bool
	// ExpectedAttempt, unless it is 0, limits Restart to the progress that the grant with this number has left.
	ExpectedAttempt uint32
}

// Claim is the part of a claim that concerns progress. The caller sets Gate and FailClosed, and the store the rest.
type Claim struct {
	Gate
	// FailClosed forbids an unprotected run.
	FailClosed bool

	// Deferred means that the progress has not passed the gate. Nothing was written.
	Deferred bool
	Found    Progress
	// Unconfirmed holds the reports that a failed run's steps have not been able to save.
	Unconfirmed []Step
}

// Progress is what an unfinished record keeps about its earlier grants.
type Progress struct {
	Crashes uint32        // consecutive grants that have ended without a report
	Attempt uint32        // the number of the latest grant
	Age     time.Duration // since the latest failure or crash
	DueIn   time.Duration // until the next run
	GivenUp bool          // the latest failure has left no further run
	Note    string
}

// Failure reports that an attempt has ended without an outcome, and without a crash.
type Failure struct {
	// Due is the time of the next run, by the worker's clock. Each resend derives its delay from it.
	Due    time.Time
	GiveUp bool
	Note   string
	// Release means that the attempt had no effect.
	Release bool
	// Steps are the attempt's unconfirmed reports, which are saved first.
	Steps []Step
}

// DueIn returns the time that is left until the next run.
func (f *Failure) DueIn() time.Duration { return max(time.Until(f.Due), 0) }
