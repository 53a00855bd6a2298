package warifu

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// dispositionCase is a row of the vectors that all SDKs share. It maps a decision or an error to
// the action that a worker takes on the broker's message, and to the range of its delay. To park a
// message is to move it to a second queue, from which it is retried later.
type dispositionCase struct {
	Decision   string   `json:"decision"`
	Outcome    string   `json:"outcome"`
	Accepted   bool     `json:"accepted"`
	Error      string   `json:"error"`
	RetryAfter int64    `json:"retry_after_ms"`
	Action     string   `json:"action"`
	Delay      [2]int64 `json:"delay_ms"`
}

func (c *dispositionCase) retryAfter() time.Duration {
	return time.Duration(c.RetryAfter) * time.Millisecond
}

func dispositionCases(t *testing.T) (claims, results []dispositionCase) {
	t.Helper()
	text, err := os.ReadFile("testdata/vectors/disposition.json")
	if err != nil {
		t.Fatal(err)
	}
	var file struct {
		Format  int               `json:"format"`
		Claims  []dispositionCase `json:"claims"`
		Results []dispositionCase `json:"results"`
	}
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(&file); err != nil {
		t.Fatal(err)
	}
	return file.Claims, file.Results
}

// check compares the action with the case, at both ends of the jitter range.
func (c *dispositionCase) check(t *testing.T, action func(spread float64) Action) {
	t.Helper()
	least, most := action(0), action(1)
	if least.Kind.String() != c.Action || most.Kind != least.Kind ||
		least.Delay.Milliseconds() != c.Delay[0] || most.Delay.Milliseconds() != c.Delay[1] {
		t.Errorf("case %+v: got %s with a delay of %s to %s", c, least.Kind, least.Delay, most.Delay)
	}
	if most.Delay > NackDelayMax || (c.Delay[0] != 0) != (least.Kind == ActionNack || least.Kind == ActionPark) {
		t.Errorf("case %+v: the longest delay is %s, want at most NackDelayMax and a delay only for nack or park", c, most.Delay)
	}
}

func TestEveryDecisionMapsToTheActionInTheSharedVectors(t *testing.T) {
	t.Parallel()
	claims, _ := dispositionCases(t)
	seen := map[string]bool{}
	for _, c := range claims {
		seen[c.Decision] = true
		claim := Claim{Accepted: c.Accepted, RetryAfter: c.retryAfter()}
		for d := range decisionNames {
			if decisionNames[d] == c.Decision {
				claim.Decision = Decision(d)
			}
		}
		c.check(t, func(spread float64) Action { return disposition(&claim, nil, spread) })
	}
	for _, name := range decisionNames {
		if !seen[name] {
			t.Errorf("the vectors have no case for decision %s", name)
		}
	}
}

func TestEveryErrorMapsToTheActionInTheSharedVectors(t *testing.T) {
	t.Parallel()
	_, results := dispositionCases(t)
	sentinels := declaredSentinels(t)
	seen := map[string]bool{}
	for _, c := range results {
		seen[c.Error] = true
		var err error
		switch kind, known := sentinels[c.Error]; {
		case known:
			err = &Error{Op: opClaim, kind: kind, RetryAfter: c.retryAfter()}
		case c.Error == "CANCELED":
			err = &Error{Op: opClaim, cause: context.Canceled}
		case c.Error == "OTHER":
			err = errHandler
		case c.Error != "":
			t.Errorf("errors.go has no %s", c.Error)
		}
		r := Result{Accepted: c.Accepted}
		c.check(t, func(spread float64) Action { return dispositionOf(&r, err, spread) })
		claim := Claim{Accepted: c.Accepted}
		c.check(t, func(spread float64) Action { return disposition(&claim, err, spread) })
	}
	for name := range sentinels {
		if !seen[name] {
			t.Errorf("the vectors have no case for error %s", name)
		}
	}
}

var kindsByVariable = map[string]error{
	"ErrUnavailable": ErrUnavailable, "ErrOverloaded": ErrOverloaded, "ErrQuotaExceeded": ErrQuotaExceeded,
	"ErrOutcomeUnknown": ErrOutcomeUnknown, "ErrUnauthenticated": ErrUnauthenticated, "ErrPermissionDenied": ErrPermissionDenied,
	"ErrInvalid": ErrInvalid, "ErrUnknownConsumer": ErrUnknownConsumer, "ErrInProgress": ErrInProgress, "ErrMismatch": ErrMismatch,
	"ErrInDoubt": ErrInDoubt, "ErrTooOld": ErrTooOld, "ErrUnprotected": ErrUnprotected, "ErrRejected": ErrRejected,
	"ErrStale": ErrStale, "ErrResultConflict": ErrResultConflict, "ErrAttemptEnded": ErrAttemptEnded, "ErrLeaseLost": ErrLeaseLost,
	"ErrReply": ErrReply, "ErrInternal": ErrInternal, "ErrClosed": ErrClosed,
}

// declaredSentinels returns the errors that errors.go declares, keyed by their names in the
// vectors (ErrInDoubt is IN_DOUBT).
func declaredSentinels(t *testing.T) map[string]error {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), "errors.go", nil, 0)
	if err != nil {
		t.Fatal(err)
	}
	found := map[string]error{}
	ast.Inspect(file, func(n ast.Node) bool {
		spec, ok := n.(*ast.ValueSpec)
		if !ok || len(spec.Names) != 1 || !strings.HasPrefix(spec.Names[0].Name, "Err") {
			return true
		}
		name := spec.Names[0].Name
		if kindsByVariable[name] == nil {
			t.Errorf("kindsByVariable has no entry for %s", name)
			return true
		}
		var words strings.Builder
		for i, r := range strings.TrimPrefix(name, "Err") {
			if i > 0 && r >= 'A' && r <= 'Z' {
				words.WriteByte('_')
			}
			words.WriteRune(r)
		}
		found[strings.ToUpper(words.String())] = kindsByVariable[name]
		return true
	})
	if len(found) < len(kindsByVariable) {
		t.Errorf("errors.go declares %d sentinels, want every one in kindsByVariable", len(found))
	}
	return found
}

// The inner event's mismatch must not dead-letter the outer event's message.
func TestErrorFromANestedDoOnlyNacksTheOuterMessage(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name  string
		outer func(error) error
	}{
		{"unwrapped", func(err error) error { return err }},
		{"wrapped", func(err error) error { return fmt.Errorf("inner: %w", err) }},
		{"joined", func(err error) error { return errors.Join(errHandler, err) }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, _ := newClientAndFake(t)
				if _, err := c.Do(t.Context(), eventWithDigest("inner", "three"), handlerReturning(Completion{}, nil)); err != nil {
					t.Fatal(err)
				}
				var inner Action
				r, err := c.Do(t.Context(), event("outer"), func(ctx context.Context, _ Grant) (Completion, error) {
					r, err := c.Do(ctx, eventWithDigest("inner", "four"), mustNotRun(t))
					inner = DispositionOf(r, err)
					return Completion{}, tt.outer(err)
				})
				if inner.Kind != ActionDeadLetter || !errors.Is(err, ErrMismatch) {
					t.Errorf("inner action = %v and outer error = %v, want dead-letter and ErrMismatch", inner, err)
				}
				if got := DispositionOf(r, err); got.Kind != ActionNack || got.Delay < NackDelayMin || got.Delay > 2*NackDelayMin {
					t.Errorf("outer action = %v, want a nack with the shortest delay", got)
				}
			})
		})
	}
}

func TestResultsOfRealCallsMapToBrokerActions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t)
		if r, err := c.Do(t.Context(), event("e"), handlerReturning(Completion{}, Retryable(errHandler))); DispositionOf(r, err).Kind != ActionNack {
			t.Errorf("retryable error: Do = %v, %v; want it to map to a nack", r, err)
		}
		r, err := c.Do(t.Context(), event("e"), handlerReturning(Completion{}, Reject(Completion{})))
		if got := DispositionOf(r, err); got != (Action{Kind: ActionAck}) {
			t.Errorf("rejection: action = %v, want an ack", got)
		}
		f.setBeforeRPC(func(context.Context, string) error { return storeUnavailableError(t, true) })
		r, err = c.Do(t.Context(), Event{Consumer: "billing", ID: "\xff"}, mustNotRun(t))
		if got := DispositionOf(r, err); got.Kind != ActionDeadLetter {
			t.Errorf("invalid event: action = %v for %v, want dead-letter", got, err)
		}
		claim, err := c.Claim(t.Context(), event("other"))
		if got := Disposition(claim, err); got.Kind != ActionNack {
			t.Errorf("outage: action = %v for %v, want a nack", got, err)
		}
	})
}
