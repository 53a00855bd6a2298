package warifu_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// checkout is an order whose handler reserves stock, charges a card in a held step, and sends a mail.
type checkout struct {
	*testing.T
	server  *warifutest.Server
	effects []string
	during  map[string]func() error // runs once, after the step's effect; an error replaces the effect
}

type stepResult struct{ ID string }

var order = warifu.Event{Consumer: "checkout", ID: "order"}

func runCheckout(t *testing.T, policy warifutest.Policy, test func(*checkout)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := &checkout{T: t, server: warifutest.NewServer(t), during: map[string]func() error{}}
		c.server.Clock.Run()
		c.server.Consumer(order.Consumer, policy)
		test(c)
	})
}

func (c *checkout) step(ctx context.Context, name string, opts ...warifu.StepOption) error {
	got, err := warifu.Step(ctx, name, func(context.Context) (stepResult, error) {
		if during := c.during[name]; during != nil {
			delete(c.during, name)
			if err := during(); err != nil {
				return stepResult{}, err
			}
		}
		c.effects = append(c.effects, name)
		return stepResult{name}, nil
	}, opts...)
	if err == nil && got.ID != name {
		c.Errorf("step %s returned %+v", name, got)
	}
	return err
}

func (c *checkout) handle(ctx context.Context, _ warifu.Grant) (warifu.Completion, error) {
	if err := c.step(ctx, "reserve"); err != nil {
		return warifu.Completion{}, err
	}
	if err := c.step(ctx, "charge", warifu.Hold()); err != nil {
		return warifu.Completion{}, err
	}
	return warifu.Completion{}, c.step(ctx, "mail")
}

func (c *checkout) deliver(client *warifu.Client, want error, effects ...string) error {
	c.Helper()
	_, err := client.Do(c.Context(), order, c.handle)
	if !errors.Is(err, want) || !slices.Equal(c.effects, effects) {
		c.Fatalf("Do = %v after the effects %v; want %v after %v", err, c.effects, want, effects)
	}
	return err
}

var allEffects = []string{"reserve", "charge", "mail"}

func TestHandlerContinuesAfterACrash(t *testing.T) {
	for i, name := range allEffects {
		t.Run(name, func(t *testing.T) {
			runCheckout(t, warifutest.Policy{}, func(c *checkout) {
				crash := c.server.CrashAfterStep(name)
				_ = c.deliver(c.server.Client(), warifu.ErrLeaseLost, allEffects[:i+1]...)
				_ = c.deliver(c.server.Client(), warifu.ErrInProgress, allEffects[:i+1]...)
				c.server.Clock.Advance(time.Minute)
				if _ = c.deliver(c.server.Client(), nil, allEffects...); crash.Hits() != 1 {
					c.Errorf("%d crashes, want 1", crash.Hits())
				}
			})
		})
	}
}

func TestLostRepliesToSavesRepeatNothing(t *testing.T) {
	for _, name := range allEffects {
		runCheckout(t, warifutest.Policy{}, func(c *checkout) {
			c.during[name] = func() error { c.server.LoseReplies(8, warifutest.CallRelease); return nil }
			_ = c.deliver(c.server.Client(), nil, allEffects...)
		})
	}
}

// The first worker's save arrives after its lease has expired, and after the event has gone into doubt.
func TestResultOfAHeldStepOutlastsAnOutage(t *testing.T) {
	runCheckout(t, warifutest.Policy{}, func(c *checkout) {
		link := c.server.NewLink()
		var outage *warifutest.Fault
		c.during["charge"] = func() error { outage = link.Unavailable(0); return nil }
		_ = c.deliver(link.Client(), warifu.ErrUnavailable, "reserve", "charge")
		time.Sleep(5 * time.Minute)
		_ = c.deliver(c.server.Client(), warifu.ErrInDoubt, "reserve", "charge")
		outage.End()
		time.Sleep(time.Minute)
		_ = c.deliver(c.server.Client(), nil, allEffects...)
	})
}

// The worker knows every outcome, so no person is needed. Its release must not overtake the result.
func TestLateSaveEndsTheDoubtUnderHold(t *testing.T) {
	for i, name := range allEffects {
		t.Run(name, func(t *testing.T) {
			runCheckout(t, warifutest.Policy{Hold: true}, func(c *checkout) {
				link := c.server.NewLink()
				var outage *warifutest.Fault
				c.during[name] = func() error { outage = link.Unavailable(0); return nil }
				_ = c.deliver(link.Client(), warifu.ErrUnavailable, allEffects[:i+1]...)
				time.Sleep(5 * time.Minute)
				_ = c.deliver(c.server.Client(), warifu.ErrInDoubt, allEffects[:i+1]...)
				outage.End()
				time.Sleep(time.Minute)
				_ = c.deliver(c.server.Client(), nil, allEffects...)
			})
		})
	}
}

// Another worker takes the event over and releases it, so the server refuses the first worker's save.
func TestClientUsesAResultThatCameTooLate(t *testing.T) {
	runCheckout(t, warifutest.Policy{}, func(c *checkout) {
		client, other := c.server.Client(), c.server.Client()
		c.during["reserve"] = func() error {
			c.server.Clock.Advance(time.Minute)
			claim, err := other.Claim(c.Context(), order)
			return errors.Join(err, other.Release(c.Context(), claim.Grant))
		}
		_ = c.deliver(client, warifu.ErrLeaseLost, "reserve")
		c.during["mail"] = func() error { return warifu.Retryable(errProvider) }
		_ = c.deliver(client, errProvider, "reserve", "charge")
		_ = c.deliver(other, nil, allEffects...)
	})
}

func TestHeldStepDoesNotRunUnlessItsStartIsSaved(t *testing.T) {
	runCheckout(t, warifutest.Policy{Hold: true}, func(c *checkout) {
		client := c.server.Client()
		lost := c.server.LoseReplies(0, warifutest.CallRelease)
		_, err := client.Do(c.Context(), order, func(ctx context.Context, _ warifu.Grant) (warifu.Completion, error) {
			return warifu.Completion{}, c.step(ctx, "charge", warifu.Hold())
		})
		if !warifu.IsRetryable(err) || len(c.effects) > 0 {
			c.Fatalf("Do = %v after the effects %v, want no effect", err, c.effects)
		}
		lost.End()
		time.Sleep(time.Minute)
		_ = c.deliver(c.server.Client(), nil, allEffects...)
	})
}

func TestRefusalOfAnInnerStepLeavesTheOuterOneOpen(t *testing.T) {
	runCheckout(t, warifutest.Policy{}, func(c *checkout) {
		client := c.server.Client()
		_, _ = client.Do(c.Context(), order, func(ctx context.Context, _ warifu.Grant) (warifu.Completion, error) {
			_, err := warifu.Step(ctx, "charge", func(ctx context.Context) (stepResult, error) {
				c.effects = append(c.effects, "charge")
				return stepResult{}, c.step(ctx, "")
			}, warifu.Hold())
			return warifu.Completion{}, err
		})
		time.Sleep(time.Hour)
		_ = c.deliver(client, warifu.ErrInDoubt, "charge")
	})
}

func TestUnprotectedRunRefusesAHeldStepAndRemembersTheOthers(t *testing.T) {
	runCheckout(t, warifutest.Policy{FailOpen: true}, func(c *checkout) {
		client := c.server.Client()
		if _, err := client.Policy(c.Context(), order.Consumer); err != nil {
			c.Fatal(err)
		}
		outage := c.server.Unavailable(0)
		if err := c.deliver(client, warifu.ErrUnavailable, "reserve"); !warifu.IsRetryable(err) || client.Unprotected().Waiting != 1 {
			c.Errorf("Do = %v, journal %+v; want a retryable error, and the run in the journal", err, client.Unprotected())
		}
		outage.End()
		time.Sleep(time.Minute)
		_ = c.deliver(client, nil, allEffects...)
	})
}

// The save of the first remembered result fails once.
func TestFailedSaveKeepsTheOtherRememberedResults(t *testing.T) {
	runCheckout(t, warifutest.Policy{FailOpen: true}, func(c *checkout) {
		client := c.server.Client()
		if _, err := client.Policy(c.Context(), order.Consumer); err != nil {
			c.Fatal(err)
		}
		outage := c.server.Unavailable(0)
		for _, want := range []error{errProvider, nil} {
			_, err := client.Do(c.Context(), order, func(ctx context.Context, g warifu.Grant) (warifu.Completion, error) {
				if g.Unprotected {
					return warifu.Completion{}, errors.Join(c.step(ctx, "reserve"), c.step(ctx, "mail"), warifu.Retryable(errProvider))
				}
				c.server.LoseReplies(8, warifutest.CallRelease)
				return warifu.Completion{}, errors.Join(c.step(ctx, "reserve"), c.step(ctx, "mail"))
			})
			if !errors.Is(err, want) || !slices.Equal(c.effects, []string{"reserve", "mail"}) {
				c.Fatalf("Do = %v after the effects %v, want %v after one of each", err, c.effects, want)
			}
			outage.End()
			time.Sleep(time.Minute)
		}
	})
}

// The resend in the background then waits for its own timeout.
func TestCanceledDoDoesNotWaitForASilentSave(t *testing.T) {
	for cancelAfter := time.Second; cancelAfter < 30*time.Second; cancelAfter += 3 * time.Second {
		runCheckout(t, warifutest.Policy{}, func(c *checkout) {
			link := c.server.NewLink()
			ctx, cancel := context.WithTimeout(c.Context(), cancelAfter)
			defer cancel()
			var silence *warifutest.Fault
			c.during["reserve"] = func() error { silence = link.Slow(0, time.Hour); return nil }
			began := time.Now()
			_, err := link.Client().Do(ctx, order, func(ctx context.Context, g warifu.Grant) (warifu.Completion, error) {
				_, err := c.handle(ctx, g)
				return warifu.Completion{}, fmt.Errorf("%v", err) //nolint:errorlint // without its mark, no release follows
			})
			if late := time.Since(began) - cancelAfter; err == nil || late > 2*time.Second {
				c.Errorf("Do = %v, %s after its context ended at %s; want an error within 2s", err, late, cancelAfter)
			}
			silence.End()
		})
	}
}

func TestObservingClientRunsEveryStep(t *testing.T) {
	runCheckout(t, warifutest.Policy{}, func(c *checkout) {
		client := c.server.Client(warifu.WithObserve(true))
		_ = c.deliver(client, nil, allEffects...)
		_ = c.deliver(client, nil, slices.Concat(allEffects, allEffects)...)
	})
}

func TestOperatorsRetryRunsOnlyTheOpenStepAgain(t *testing.T) {
	runCheckout(t, warifutest.Policy{}, func(c *checkout) {
		c.during["charge"] = func() error { return errProvider }
		_ = c.deliver(c.server.Client(), warifu.ErrInDoubt, "reserve")
		c.server.Clock.Advance(time.Minute)
		c.server.ResolveRetry(order.Consumer, order.ID)
		_ = c.deliver(c.server.Client(), nil, allEffects...)
		c.server.Forget(order.Consumer, order.ID)
		_ = c.deliver(c.server.Client(), nil, slices.Concat(allEffects, allEffects)...)
	})
}

func TestStepLookupWaitsForItsDelayAndGetsTheKey(t *testing.T) {
	runCheckout(t, warifutest.Policy{}, func(c *checkout) {
		client, keys := c.server.Client(), map[string]bool{}
		do := func() error {
			_, err := client.Do(c.Context(), order, func(ctx context.Context, _ warifu.Grant) (warifu.Completion, error) {
				_, err := warifu.Step(ctx, "charge", func(ctx context.Context) (int, error) { keys[warifu.StepKey(ctx)] = true; return 0, errProvider }, warifu.Hold())
				return warifu.Completion{}, err
			}, warifu.WithStepRecovery("charge", time.Minute, func(_ context.Context, d warifu.Doubt) (int, bool, error) { return 1, keys[d.StepKey], nil }))
			return err
		}
		for _, want := range []error{warifu.ErrInDoubt, warifu.ErrInProgress, nil} {
			if err := do(); !errors.Is(err, want) {
				c.Fatalf("Do = %v, want %v", err, want)
			}
			c.server.Clock.Advance(50 * time.Second)
		}
	})
}

// The events' results together exceed what a batch response holds.
func TestConcurrentStepsOfConcurrentEventsAreReplayed(t *testing.T) {
	runCheckout(t, warifutest.Policy{}, func(c *checkout) {
		const events, steps = 12, 100
		var runs sync.Map
		step := func(ctx context.Context, event string, i int) error {
			want := strings.Repeat(fmt.Sprintf("%4d", i), 500)
			got, err := warifu.Step(ctx, fmt.Sprint("item/", i), func(context.Context) (string, error) {
				if _, again := runs.LoadOrStore(fmt.Sprint(event, "/", i), true); again {
					c.Errorf("step %d of event %s ran twice", i, event)
				}
				return want, nil
			}, slices.Repeat([]warifu.StepOption{warifu.Hold()}, i%2)...)
			if err == nil && got != want {
				c.Errorf("step %d has another result", i)
			}
			return err
		}
		for _, end := range []error{warifu.Retryable(errProvider), nil} {
			client := c.server.Client()
			var all sync.WaitGroup
			for e := range events {
				all.Go(func() {
					_, err := client.Do(c.Context(), warifu.Event{Consumer: order.Consumer, ID: fmt.Sprint(e)}, func(ctx context.Context, g warifu.Grant) (warifu.Completion, error) {
						errs := make([]error, steps)
						var running sync.WaitGroup
						for i := range steps {
							running.Go(func() { errs[i] = step(ctx, g.EventID, i) })
						}
						if running.Wait(); errors.Join(errs...) != nil || !errors.Is(step(ctx, g.EventID, steps), warifu.ErrInvalid) {
							c.Errorf("errors %v; want none, and a refusal of one more step", errors.Join(errs...))
						}
						return warifu.Completion{}, end
					})
					if !errors.Is(err, end) {
						c.Errorf("Do = %v, want %v", err, end)
					}
				})
			}
			all.Wait()
		}
	})
}

func TestResultThatCannotBeEncodedOrDecodedLeavesItsStepFinished(t *testing.T) {
	runCheckout(t, warifutest.Policy{}, func(c *checkout) {
		for _, value := range []any{make(chan int), "no receipt"} {
			event, runs := warifu.Event{Consumer: order.Consumer, ID: fmt.Sprintf("%T", value)}, 0
			_, _ = c.server.Client().Do(c.Context(), event, func(ctx context.Context, _ warifu.Grant) (warifu.Completion, error) {
				_, _ = warifu.Step(ctx, "charge", func(context.Context) (any, error) { runs++; return value, nil })
				return warifu.Completion{}, warifu.Retryable(errProvider)
			})
			result, err := c.server.Client().Do(c.Context(), event, func(ctx context.Context, _ warifu.Grant) (warifu.Completion, error) {
				return warifu.Completion{}, c.step(ctx, "charge")
			})
			missing, _ := errors.AsType[*warifu.ResultError](err)
			if missing == nil || missing.Step != "charge" || warifu.DispositionOf(result, err).Kind != warifu.ActionNack || runs+len(c.effects) != 1 {
				c.Errorf("%T: Do = %v after %d runs and %v, want no result, no ack and one run", value, err, runs, c.effects)
			}
		}
	})
}

// inTwoAttempts runs a step that returns first, and replays it as an R. It prints each value, or "no result".
func inTwoAttempts[R, T any](c *checkout, first T) (got []string) {
	event := warifu.Event{Consumer: order.Consumer, ID: fmt.Sprintf("%T %T %#v", first, *new(R), first)}
	note := func(value any, err error) {
		if errors.Is(err, warifu.ErrNoResult) {
			value = "no result"
		}
		got = append(got, fmt.Sprint(value))
	}
	for attempt := range 2 {
		_, _ = c.server.Client().Do(c.Context(), event, func(ctx context.Context, _ warifu.Grant) (warifu.Completion, error) {
			if attempt == 0 {
				note(warifu.Step(ctx, "a", func(context.Context) (T, error) { return first, nil }))
			} else {
				note(warifu.Step(ctx, "a", func(context.Context) (R, error) { return *new(R), errProvider }))
			}
			return warifu.Completion{}, warifu.Retryable(errProvider)
		})
	}
	return got
}

func TestFirstRunOfAStepReturnsWhatItsReplayDoes(t *testing.T) {
	runCheckout(t, warifutest.Policy{}, func(c *checkout) {
		type receipt struct {
			ID     string
			amount int
		}
		const large, none = int64(1<<53 + 1), "no result"
		for name, tc := range map[string][2][]string{
			"unexported field": {inTwoAttempts[receipt](c, receipt{"ch", 5}), {"{ch 0}", "{ch 0}"}},
			"invalid UTF-8":    {inTwoAttempts[string](c, "a\xff"), {"a\uFFFD", "a\uFFFD"}},
			"struct in an any": {inTwoAttempts[any, any](c, struct{ B, A int }{1, 2}), {"map[A:2 B:1]", "map[A:2 B:1]"}},
			"exact number":     {inTwoAttempts[int64](c, large), {"9007199254740993", "9007199254740993"}},
			"rounded number":   {inTwoAttempts[map[string]any](c, map[string]any{"ids": []int64{large}}), {none, none}},
			"added field":      {inTwoAttempts[struct{ ID, Note string }](c, stepResult{"ch"}), {"{ch}", "{ch }"}},
			"renamed field":    {inTwoAttempts[struct{ ChargeID string }](c, stepResult{"ch"}), {"{ch}", none}},
		} {
			if !slices.Equal(tc[0], tc[1]) {
				c.Errorf("%s: got %q, want %q", name, tc[0], tc[1])
			}
		}
	})
}

func TestStepNeedsAHandlerThatIsRunning(t *testing.T) {
	runCheckout(t, warifutest.Policy{}, func(c *checkout) {
		if err := c.step(c.Context(), "a"); !errors.Is(err, warifu.ErrInvalid) {
			c.Errorf("without a grant: %v", err)
		}
		var later func() error
		_, _ = c.server.Client().Do(c.Context(), order, func(ctx context.Context, _ warifu.Grant) (warifu.Completion, error) {
			later = func() error { return c.step(context.WithoutCancel(ctx), "a") }
			return warifu.Completion{}, nil
		})
		if err := later(); !errors.Is(err, context.Canceled) || len(c.effects) > 0 {
			c.Errorf("after Do: %v, with the effects %v", err, c.effects)
		}
	})
}
