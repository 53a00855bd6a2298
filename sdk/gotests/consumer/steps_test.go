package consumer_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// checkout returns a handler with a held step "charge" and a step "mail". during runs in each step, and may fail it.
func (r *loopTest) checkout(client *warifu.Client, during func(step string) error, opts ...warifu.ClaimOption) consumer.Handler {
	step := func(ctx context.Context, name string, opts ...warifu.StepOption) error {
		got, err := warifu.Step(ctx, name, func(ctx context.Context) (string, error) {
			if err := during(name); err != nil {
				return "", err
			}
			_, err := r.handle(ctx, &consumer.Message{ID: name}, warifu.Grant{})
			return name, err
		}, opts...)
		if err == nil && got != name {
			r.Errorf("step %s returned %q", name, got)
		}
		return err
	}
	return consumer.Service(client, func(ctx context.Context, _ *consumer.Message, _ warifu.Grant) (warifu.Completion, error) {
		if err := step(ctx, "charge", warifu.Hold()); err != nil {
			return warifu.Completion{}, err
		}
		return warifu.Completion{}, step(ctx, "mail")
	}, opts...)
}

// failOnce fails the first run of a step.
func failOnce(name string, err error) func(string) error {
	var failed atomic.Bool
	return func(step string) error {
		if step == name && !failed.Swap(true) {
			return err
		}
		return nil
	}
}

func TestRetryRepeatsNoFinishedStep(t *testing.T) {
	for name, err := range map[string]error{"no effect": warifu.Retryable(errHandler), "unknown": errHandler, "unavailable": consumer.Unavailable(errHandler)} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.cfg.Handler = r.checkout(r.client, failOnce("mail", err))
				r.send("a", "a")
				r.start()
				elapse(5 * time.Minute)
				r.wantEffects("charge", "mail")
				r.wantAllAckedWithDeadLetters()
			})
		})
	}
}

func TestReplayedDeadLetterKeepsItsFinishedSteps(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.broker.settings.Replay = true
		r.cfg.Handler = r.checkout(r.client, failOnce("mail", consumer.Permanent(errHandler)))
		r.send("a")
		r.runFor(time.Minute)
		r.wantAllAckedWithDeadLetters(consumer.ReasonHandlerFailed)
		r.wantReplay(consumer.ReplayOptions{}, consumer.ReplayResult{Replayed: 1})
		r.wantEffects("charge", "mail")
	})
}

// With one attempt, a failure that counted would be a dead letter.
func TestOpenStepParksItsMessageAndUsesNoAttempt(t *testing.T) {
	for _, lookup := range []bool{false, true} {
		t.Run(map[bool]string{false: "operator", true: "lookup"}[lookup], func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				var opts []warifu.ClaimOption
				if lookup {
					opts = append(opts, consumer.WithStepRecovery("charge", 10*time.Minute, func(_ context.Context, m *consumer.Message, _ warifu.Doubt) (string, bool, error) {
						return "", m.ID != "a", nil
					}))
				}
				r.cfg.MaxAttempts, r.cfg.Handler = 1, r.checkout(r.client, failOnce("charge", errHandler), opts...)
				r.send("a")
				r.start()
				elapse(5 * time.Minute)
				if state := r.server.Lookup("orders", "a").State; state != warifu.StateInDoubt || r.consumer.Stats().Parked != 1 {
					r.Fatalf("the event is %s, with %+v; want it in doubt and parked", state, r.consumer.Stats())
				}
				if r.wantEffects(); !lookup {
					r.server.ResolveRetry("orders", "a")
				}
				elapse(10 * time.Minute)
				r.wantEffects("charge", "mail")
				r.wantAllAckedWithDeadLetters()
			})
		})
	}
}

func TestParkedCopyCarriesAnUnconfirmedStep(t *testing.T) {
	t.Run("REGRANT", func(t *testing.T) { testParkedStep(t, warifutest.Policy{}) })
	t.Run("HOLD", func(t *testing.T) { testParkedStep(t, warifutest.Policy{Hold: true}) })
}

func testParkedStep(t *testing.T, policy warifutest.Policy) {
	t.Helper()
	for _, name := range []string{"charge", "mail"} {
		for _, stopAfter := range []time.Duration{2 * time.Second, 2 * time.Minute} {
			t.Run(name+"/"+stopAfter.String(), func(t *testing.T) {
				runLoopTest(t, func(r *loopTest) {
					r.server.Consumer("orders", policy)
					link := r.server.NewLink()
					client := link.Client()
					r.cfg.Handler = r.checkout(client, func(step string) error {
						if step == name {
							link.Unavailable(0)
						}
						return nil
					})
					r.send("a")
					r.runFor(stopAfter)
					_ = client.Close()
					elapse(time.Minute)
					r.cfg.Handler = r.checkout(r.client, func(string) error { return nil })
					r.start()
					elapse(5 * time.Minute)
					r.wantEffects("charge", "mail")
					if state := r.server.Lookup("orders", "a").State; state != warifu.StateCompleted {
						r.Errorf("the event is %s; log %q", state, r.logLines)
					}
				})
			})
		}
	}
}

// With one attempt, a failure that counted would be a dead letter.
func TestOutageAtASaveNeedsNoPersonAndUsesNoAttempt(t *testing.T) {
	for _, length := range []time.Duration{40 * time.Second, 5 * time.Minute} {
		t.Run(length.String(), func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.server.Consumer("orders", warifutest.Policy{Hold: true})
				r.cfg.MaxAttempts, r.cfg.Handler = 1, r.checkout(r.client, func(step string) error {
					if step == "mail" {
						time.AfterFunc(length, r.server.Unavailable(0).End)
					}
					return nil
				})
				r.send("a")
				r.start()
				elapse(length + 5*time.Minute)
				r.wantEffects("charge", "mail")
				r.wantAllAckedWithDeadLetters()
			})
		})
	}
}

// Run and Close together must end within Kubernetes' default grace period, and the copy must have the result.
func TestSilentSaveDoesNotDelayAShutdown(t *testing.T) {
	for work := time.Second; work < 30*time.Second; work += 3 * time.Second {
		t.Run(work.String(), func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				link := r.server.NewLink()
				client := link.Client()
				r.cfg.Handler = r.checkout(client, func(string) error {
					time.Sleep(work)
					link.Slow(0, time.Minute)
					return nil
				})
				r.send("a")
				r.start()
				elapse(time.Second)
				began := time.Now()
				_, _ = r.stop(), client.Close()
				if took := time.Since(began); took >= 30*time.Second || len(r.broker.parking) != 1 {
					r.Errorf("the shutdown took %s and parked %d copies; want under 30s, and 1", took, len(r.broker.parking))
				}
				elapse(2 * time.Minute) // for the requests that Close has left
			})
		})
	}
}

// The step ends just after the loop has abandoned its handler. Its save must end with the shutdown's other calls.
func TestLateStepDoesNotDelayAShutdown(t *testing.T) {
	for name, stepContext := range map[string]func(context.Context) context.Context{
		"canceled": func(ctx context.Context) context.Context { return ctx }, "detached": context.WithoutCancel,
	} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.server.Consumer("orders", warifutest.Policy{Lease: time.Minute})
				link := r.server.NewLink()
				client := link.Client()
				r.cfg.Handler = consumer.Service(client, func(ctx context.Context, _ *consumer.Message, _ warifu.Grant) (warifu.Completion, error) {
					_, err := warifu.Step(stepContext(ctx), "mail", func(context.Context) (int, error) { time.Sleep(29100 * time.Millisecond); return 1, nil })
					return warifu.Completion{}, err
				})
				r.send("a")
				r.start()
				elapse(time.Second)
				link.Slow(0, time.Minute)
				began := time.Now()
				_, _ = r.stop(), client.Close()
				if took := time.Since(began); took >= 30*time.Second {
					r.Errorf("the shutdown took %s, want under 30s", took)
				}
				elapse(2 * time.Minute) // for the requests that Close has left
			})
		})
	}
}

func TestHeldStepWaitsOutAnOutageOfAFailOpenConsumer(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.server.Consumer("orders", warifutest.Policy{FailOpen: true})
		r.cfg.MaxAttempts, r.cfg.Handler = 1, r.checkout(r.client, func(string) error { return nil })
		r.start()
		elapse(time.Second)
		outage := r.server.Unavailable(0)
		r.send("a")
		elapse(5 * time.Minute)
		r.wantEffects()
		outage.End()
		elapse(5 * time.Minute)
		r.wantEffects("charge", "mail")
		r.wantAllAckedWithDeadLetters()
	})
}
