package inbox

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/warifu/warifu/sdk/go"
)

func TestDispositionMapsEachResultToABrokerAction(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		result warifu.Result
		err    error
		want   warifu.ActionKind
	}{
		"applied":                       {warifu.Result{Applied: true, Accepted: true}, nil, warifu.ActionAck},
		"replayed":                      {warifu.Result{Replayed: true, Accepted: true}, nil, warifu.ActionAck},
		"rejected":                      {warifu.Result{Accepted: true}, &warifu.RejectedError{}, warifu.ActionAck},
		"other content":                 {warifu.Result{}, fmt.Errorf("inbox: %w", warifu.ErrMismatch), warifu.ActionDeadLetter},
		"too old":                       {warifu.Result{}, fmt.Errorf("inbox: %w", warifu.ErrTooOld), warifu.ActionDeadLetter},
		"invalid":                       {warifu.Result{}, fmt.Errorf("inbox: %w", errNoHandler), warifu.ActionDeadLetter},
		"unfinished":                    {warifu.Result{}, fmt.Errorf("inbox: %w", ErrUnfinished), warifu.ActionPark}, // set aside until an operator resolves it
		"the database's error":          {warifu.Result{}, fmt.Errorf("inbox: %w", context.DeadlineExceeded), warifu.ActionNack},
		"the commit failed":             {warifu.Result{}, &commitError{errors.New("reset")}, warifu.ActionNack},
		"the caller's commit failed":    {warifu.Result{Applied: true, Accepted: true}, errors.New("reset"), warifu.ActionNack},
		"a mismatch inside the handler": {warifu.Result{}, fmt.Errorf("inbox: %w", &handlerError{cause: warifu.ErrMismatch}), warifu.ActionNack},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if got := Disposition(c.result, c.err); got.Kind != c.want {
				t.Errorf("action = %s, want %s", got.Kind, c.want)
			}
		})
	}
}
