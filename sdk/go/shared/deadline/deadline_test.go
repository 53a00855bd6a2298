package deadline

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"
)

// At returns a context that starts its timer only when Done is called. Whether or not that
// happens, it must end with the same error and cause as one from context.WithDeadline.
func TestLazyContextEndsLikeWithDeadline(t *testing.T) {
	t.Parallel()
	type key struct{}
	for name, row := range map[string]struct {
		end        func(*Context, context.CancelCauseFunc)
		err, cause error
	}{
		"deadline": {func(*Context, context.CancelCauseFunc) { time.Sleep(time.Minute) }, context.DeadlineExceeded, context.DeadlineExceeded},
		"parent":   {func(_ *Context, cancel context.CancelCauseFunc) { cancel(io.EOF) }, context.Canceled, io.EOF},
		"Cancel":   {func(c *Context, _ context.CancelCauseFunc) { c.Cancel() }, context.Canceled, context.Canceled},
	} {
		for _, watched := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				parent, cancel := context.WithCancelCause(context.WithValue(t.Context(), key{}, "kept"))
				c := At(parent, time.Now().Add(time.Minute))
				if c.Err() != nil || c.Value(key{}) != "kept" || c.timer.Load() != nil {
					t.Errorf("%s: a new context has ended, lost a value or started its timer", name)
				}
				if watched {
					c.Done()
				}
				row.end(c, cancel)
				synctest.Wait()
				err := c.Err()
				<-c.Done()
				cancel(io.ErrClosedPipe) // too late to change the result
				if !errors.Is(err, row.err) || !errors.Is(context.Cause(c), row.cause) || c.Value(key{}) != "kept" {
					t.Errorf("%s, watched %v: error %v, cause %v, value %v; want %v, %v and kept", name, watched, err, context.Cause(c), c.Value(key{}), row.err, row.cause)
				}
			})
		}
	}
}

func TestParentsEarlierDeadlineWins(t *testing.T) {
	t.Parallel()
	want := time.Now().Add(time.Minute)
	if got, _ := At(At(context.Background(), want), want.Add(time.Hour)).Deadline(); !got.Equal(want) {
		t.Errorf("deadline %v, want %v", got, want)
	}
}
