package consumer_test

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

func returnInvalidCompletion(context.Context, *consumer.Message, warifu.Grant) (warifu.Completion, error) {
	return warifu.Completion{ContentType: "\n"}, nil
}

func TestInvalidCompletionIsAcknowledgedAndLogged(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.cfg.Handler = consumer.Service(r.client, returnInvalidCompletion)
		r.send("a", "a")
		r.start()
		elapse(10 * time.Second)
		r.wantDeliveredAckedReleased(2, 2, 0)
		if n := r.countLogLines("RESULT_OMITTED"); n != 1 {
			r.Errorf("%d log lines, want 1", n)
		}
	})
}

func TestUndefinedOutcomeIsRetried(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.cfg.Handler = consumer.Service(r.client, func(_ context.Context, _ *consumer.Message, g warifu.Grant) (warifu.Completion, error) {
			if g.Attempt == 1 {
				return warifu.Completion{Outcome: 9}, nil
			}
			return warifu.Completion{Body: []byte("paid")}, nil
		})
		r.send("a")
		r.start()
		elapse(2 * time.Minute)
		if got := r.server.Lookup("orders", "a"); string(got.Stored.Body) != "paid" {
			r.Errorf("record = %+v, want the second run's result", got)
		}
	})
}

func TestBatchLogsAnInvalidCompletion(t *testing.T) {
	runFunctionInstance(t, warifutest.Policy{}, func(f *functionInstance) {
		var log strings.Builder
		f.cfg.Handler, f.cfg.Logger = consumer.Service(f.client, returnInvalidCompletion), slog.New(slog.NewTextHandler(&log, nil))
		f.invoke("a", nil)
		if n := strings.Count(log.String(), "RESULT_OMITTED"); n != 1 {
			t.Errorf("%d log lines, want 1", n)
		}
	})
}
