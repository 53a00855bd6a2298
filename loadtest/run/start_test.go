package run_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/warifu/warifu/loadtest/fake"
	"github.com/warifu/warifu/loadtest/run"
)

// The processes of a distributed run start at an agreed time.
func TestRunWaitsForItsStartTimeAndFailsIfItHasPassed(t *testing.T) {
	t.Parallel()
	withFakeServer(t, &fake.Server{Labels: loadTestLabels}, steadyScenario+"thresholds: ['errors < 1%']\n", func(b *fixture) {
		t, c := b.T, b.config
		c.Processes, c.Process = 2, 1
		at := time.Now().Add(7 * time.Second)
		c.StartAt = func(context.Context) (time.Time, error) { return at, nil }
		rep, err := executeRun(t, t.Context(), c)
		if err != nil || !rep.Began.Equal(at) || rep.Ended.Sub(rep.Began) < 3*time.Second || rep.Stages[0].From != 0 || len(rep.Intervals) == 0 || rep.Intervals[0].At != time.Second {
			t.Fatalf("error %v, report %+v; want a 3 s run whose times count from the start time", err, rep)
		}
		if rep.Process != 1 || rep.Processes != 2 || rep.Thresholds != nil {
			t.Errorf("process %d of %d, thresholds %+v; want 1 of 2, with thresholds left for the merged report", rep.Process, rep.Processes, rep.Thresholds)
		}
		if run.Judge(rep); len(rep.Thresholds) != 1 || !rep.Thresholds[0].Held {
			t.Errorf("thresholds after Judge = %+v, want one that holds", rep.Thresholds)
		}
		at = time.Now().Add(-time.Millisecond)
		if rep, err := executeRun(t, t.Context(), c); !errors.Is(err, run.ErrLate) || rep != nil {
			t.Errorf("start time in the past: %v, want ErrLate", err)
		}
		at = time.Now().Add(time.Hour)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if rep, err := executeRun(t, ctx, c); !errors.Is(err, context.DeadlineExceeded) || rep != nil {
			t.Errorf("deadline before the start time: %v, want DeadlineExceeded", err)
		}
	})
}
