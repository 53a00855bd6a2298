package consumer

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"strings"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/delivery"
	"github.com/warifu/warifu/sdk/go/internal/progress"
)

// A grant that ends without a report counts as a crash. So a job keeps the report of a failed run until the record has
// it: it sends the report again before its next claim, and a parked copy carries it.

// progressStore is Warifu or an inbox.
type progressStore interface {
	// save returns an error if the report should be sent again.
	save(ctx context.Context, g *warifu.Grant, f *progress.Failure) error
}

// failureReport is a failed run, and the grant under which it ran.
type failureReport struct {
	store   progressStore // nil if a parked copy has brought the report
	grant   warifu.Grant
	failure progress.Failure
}

// gate returns that of the attempt's claim, or nil unless the loop has called the handler.
func (a *attempt) gate() (gate *progress.Claim) {
	if a.job != nil {
		a.update(func() {
			gate = &progress.Claim{Gate: progress.Gate(a.claim.Gate), FailClosed: a.claim.FailClosed}
		})
	}
	return gate
}

// noteDeferral follows a claim that has not passed its gate.
func (a *attempt) noteDeferral(found *progress.Progress) {
	a.update(func() { a.deferred, a.found = true, *found })
}

// noteFailure follows a failed run under a gated grant. The report keeps the record's schedule, unless a Save replaces it.
func (a *attempt) noteFailure(ctx context.Context, store progressStore, g *warifu.Grant, found *progress.Progress, failure progress.Failure) {
	a.update(func() { a.gated, a.found, a.found.Attempt = true, *found, g.Attempt })
	failure.Note = found.Note
	report := &failureReport{store, *g, failure}
	if other := a.swapReport(report); other != nil { // a wrapping handler has made several claims, or a late one
		_ = other.send(ctx, store)
	}
}

// swapReport gives the job a report, and returns the one that the caller must send itself.
func (a *attempt) swapReport(next *failureReport) (previous *failureReport) {
	previous = next
	if j := a.job; j != nil {
		a.update(func() { previous, j.unreported = j.unreported, next })
	}
	return previous
}

// resendReport precedes a claim. After an error, a deferral of that claim proves nothing.
func (a *attempt) resendReport(ctx context.Context, store progressStore) error {
	report := a.swapReport(nil)
	if report == nil {
		return nil
	}
	err := report.send(ctx, store)
	if err != nil {
		a.swapReport(report)
	}
	return err
}

func (r *failureReport) send(ctx context.Context, fallback progressStore) error {
	return cmp.Or(r.store, fallback).save(ctx, &r.grant, &r.failure)
}

// save performs [delivery.Save].
func (j *job) save(ctx context.Context, giveUp bool) delivery.InputKind {
	j.unreported.setSchedule(&j.state.Schedule)
	j.unreported.failure.GiveUp = giveUp
	return j.sendReport(ctx)
}

func (j *job) sendReport(ctx context.Context) delivery.InputKind {
	if j.unreported.send(ctx, nil) != nil {
		return delivery.Errored
	}
	j.unreported = nil
	return delivery.Confirmed
}

func (r *failureReport) setSchedule(s *delivery.Schedule) {
	if s.OnRecord {
		r.failure.Due, r.failure.Note = s.Next, s.Encode()
	}
}

// encode returns the text to append to HeaderIdentity. sdk/vectors/README.md defines it.
func (r *failureReport) encode(withResults bool) string {
	if r == nil {
		return ""
	}
	effect := "UNKNOWN"
	if r.failure.Release {
		effect = "NONE"
	}
	event := url.QueryEscape(r.grant.Consumer + " " + r.grant.EventID)
	return fmt.Sprintf("&failed=%s.%d.%s&failed-of=%s", r.grant.AttemptID, r.grant.Fence, effect, event) + encodeSteps(r.failure.Steps, withResults)
}

// decodeReport returns nil unless the header has a valid report. Its schedule is that of the same header.
func decodeReport(header string, s *delivery.Schedule) *failureReport {
	fields, _ := url.ParseQuery(header) // identity.Decode reports an invalid header
	r, effect := &failureReport{}, ""
	if _, err := fmt.Sscanf(fields.Get("failed"), "%36s.%d.%s", &r.grant.AttemptID, &r.grant.Fence, &effect); err != nil {
		return nil
	}
	if r.grant.Fence < 1 || effect != "NONE" && effect != "UNKNOWN" {
		return nil
	}
	r.grant.Consumer, r.grant.EventID, _ = strings.Cut(fields.Get("failed-of"), " ")
	r.failure.Release, r.failure.Steps = effect == "NONE", decodeSteps(fields)
	r.setSchedule(s)
	return r
}
