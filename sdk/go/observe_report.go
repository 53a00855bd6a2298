package warifu

import (
	"context"
	"crypto/sha256"
	"errors"
	"sync"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/internal/runjournal"
)

// reportOverheadBytes estimates the memory of a report besides its request.
const reportOverheadBytes = 512

// report is an observed run that the server does not know yet. One goroutine at a time sends it.
type report struct {
	*observation
	bytes      int
	ranAt, due time.Time

	// The sender holds mu to write these fields, because a timer may journal the report meanwhile.
	mu         sync.Mutex
	completion *warifuv1.Completion
	form       int // the index of the form to send
	journaled  runjournal.Mark
	ended      bool
}

func (r *report) event() *Event { return &r.forms[r.form] }

func (r *report) size() int {
	return len(r.forms)*(reportOverheadBytes+sizeOfClaim(r.event(), &r.settings, nil)) + sizeOfCompletion(r.completion)
}

// sendReport claims the event with its completion. It bypasses the failure policy, which has nothing
// left to decide.
func (c *Client) sendReport(ctx context.Context, r *report) (Decision, *Error) {
	for {
		e, s, last := r.event(), r.settings, r.form == len(r.forms)-1
		// Without its digests, an event mismatches its own record.
		s.hasAlternative = !last || r.unusable() != nil
		var result Claim
		err := checkClaim(e, &s, r.completion)
		if err == nil {
			err = c.requests.claim(ctx, e, s, r.completion, &result)
		}
		switch m := r.completion; {
		case tooLarge(err, &Completion{Body: m.GetResult()}):
			sum := sha256.Sum256(m.GetResult())
			r.mu.Lock()
			r.completion = &warifuv1.Completion{
				Outcome: m.GetOutcome(), ContentType: m.GetContentType(), Metadata: m.GetMetadata(),
				ResultSha256: sum[:], ResultOmitted: warifuv1.ResultOmitted_RESULT_OMITTED_TOO_LARGE,
			}
			r.mu.Unlock()
		case result.Decision == Mismatch && !last:
			r.mu.Lock()
			r.form++
			r.mu.Unlock()
		case result.Decision == Mismatch && s.hasAlternative:
			return Duplicate, nil
		case result.OwnAttempt: // the reconciler has sent it from the journal
			return Granted, nil
		default:
			return result.Decision, err
		}
	}
}

// hopeless reports whether a resend must fail too. An operator can still fix a key, a quota or an
// undeclared consumer.
func hopeless(err *Error) bool {
	return errors.Is(err.kind, ErrInvalid) || errors.Is(err.kind, ErrAttemptEnded)
}

// journalReport keeps a report on disk, if the client has a file journal. If this client never
// delivers it, the next one reconciles it as an unprotected run.
func (c *Client) journalReport(ctx context.Context, r *report) error {
	if c.unprotected.path == "" || r.journaled.Any() {
		return nil
	}
	e := r.event()
	run := runjournal.Run{Consumer: e.Consumer, EventID: e.ID, AttemptID: r.settings.attemptID, At: r.ranAt}
	for _, d := range e.Digests {
		run.Digests = append(run.Digests, runjournal.Digest(d))
	}
	handle, err := c.unprotected.journal.Begin(ctx, run)
	if err != nil {
		return err
	}
	if err := handle.Ran(journalCompletion(r.completion)); err != nil {
		return errors.Join(err, handle.Void())
	}
	r.journaled = handle.Mark()
	return nil
}
