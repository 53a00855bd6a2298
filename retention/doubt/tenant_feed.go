package doubt

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/warifu/warifu/retention/leasejob"
	"github.com/warifu/warifu/retention/webhook"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// A feed has no queue that could fill up. A record in doubt never expires, so the records are the
// queue: each round searches the tenant's claims in doubt, and sends those that were marked after a
// saved watermark. The feed remembers in memory which of them the receiver has accepted.

const (
	feedSendsMax = 4 // concurrent requests to one receiver
	// A round ends after roundFailuresMax signs of an outage in a row, or when it has sent for roundMax.
	// That exceeds one attempt, so that a slow receiver also gets concurrent requests.
	roundFailuresMax = 4
	roundMax         = webhook.AttemptTimeout + 5*time.Second
	// feedWaitMax limits the delay between rounds, unless the receiver asks for more.
	feedWaitMax = time.Minute
	// pausedRest is the delay between the searches of a paused feed.
	pausedRest = 10 * time.Second
	// searchRest is how many times longer than its last search an idle feed rests, so that a tenant
	// with many claims in doubt does not keep the store busy.
	searchRest = 20
	// statusAgeMax is how often a status is saved if only its times have changed.
	statusAgeMax     = time.Minute
	storeCallTimeout = 10 * time.Second
	saveTimeout      = 3 * time.Second
)

// feed delivers one tenant's claims. Only run's goroutine uses it.
type feed struct {
	cfg      *NotifierConfig
	receiver Receiver

	status, saved Status
	known         map[string]delivery // by message ID; only claims in doubt after the watermark
	attempts      int64
	failedRounds  int
}

func (f *feed) run(ctx context.Context) {
	f.failedRounds = 0
	f.status.resumeIfChanged(&f.receiver.Webhook)
	logged := false
	_ = leasejob.Run(ctx, f.cfg.Pause, func(ctx context.Context) (time.Duration, error) { // it fails only if Pause does
		wait, err := f.round(ctx)
		if err != nil && !logged && ctx.Err() == nil {
			f.cfg.Logger.WarnContext(ctx, "cannot look for a tenant's webhook messages; will retry", "tenant", int64(f.receiver.Tenant), "error", err)
		}
		logged = err != nil
		return wait, nil
	})
}

// round delivers pending claims, and returns the delay before the next round. Its error is that of
// the store or the registry, not of the receiver.
func (f *feed) round(ctx context.Context) (wait time.Duration, err error) {
	started := f.cfg.Clock()
	b, began, err := f.search(ctx)
	rest := min(max(f.cfg.Period, searchRest*f.cfg.Clock().Sub(started)), feedWaitMax)
	if err != nil {
		return rest, err
	}
	f.known, f.status.Pending = b.known, b.count
	result, err := f.deliver(ctx, b.next)
	f.status.Through = b.watermark(began)
	now := claim.FromTime(f.cfg.Clock())
	if result.accepted > 0 {
		f.status.DeliveredAt = now
	}
	switch {
	case result.gone:
		f.pause(ctx, now)
	case f.status.PausedAt != 0: // the round has only counted the pending claims
		rest = max(rest, pausedRest)
	case result.failure != nil:
		f.status.Error, f.status.FailingSince = DescribeFailure(result.failure), cmp.Or(f.status.FailingSince, now)
		if result.accepted > 0 {
			f.failedRounds = 0
		}
		rest = max(rest, backoff.Exponential(f.cfg.Period, feedWaitMax, f.failedRounds), result.retryAfter)
		f.failedRounds++
	case result.accepted > 0 || f.status.Pending == 0:
		f.status.FailingSince, f.status.Error, f.failedRounds = 0, "", 0
		if f.status.Pending > 0 && err == nil {
			rest = 0
		}
	}
	return rest, errors.Join(err, f.save(ctx, now))
}

// pause also records a failure, so that the status says why and since when nothing is delivered.
func (f *feed) pause(ctx context.Context, now claim.Time) {
	f.status.PausedAt, f.status.PausedVersion = now, f.receiver.Webhook.Version
	f.status.Error = "the receiver responded with status 410, so deliveries are paused until the webhook is resumed or saved again"
	f.status.FailingSince = cmp.Or(f.status.FailingSince, now)
	f.cfg.Logger.WarnContext(ctx, "paused a tenant's webhook, because its receiver responded with 410 Gone; 'warifu webhook resume' sends the claims that wait",
		"tenant", int64(f.receiver.Tenant))
}

// search reads all of the tenant's claims in doubt. It also returns the store time of its start.
func (f *feed) search(ctx context.Context) (b *backlog, began claim.Time, err error) {
	if f.status.Webhook != f.receiver.Webhook.ID {
		if f.status, err = ReadStatus(ctx, f.cfg.Registry, &f.receiver); err != nil {
			return nil, 0, err
		}
	}
	b = newBacklog(f.status.Through, f.known)
	query := storage.List{Tenant: f.receiver.Tenant, States: []claim.State{claim.InDoubt}, Limit: storage.ListLimitMax}
	for {
		callCtx, cancel := context.WithTimeout(ctx, storeCallTimeout)
		page, err := f.cfg.Store.List(callCtx, query)
		if cancel(); err != nil {
			return nil, 0, fmt.Errorf("list claims in doubt: %w", err)
		}
		if query.Cursor == nil {
			began = page.Now
		}
		for i := range page.Records {
			b.add(&page.Records[i])
		}
		if query.Cursor = page.Cursor; query.Cursor == nil {
			b.trim()
			return b, began, nil
		}
	}
}

type roundResult struct {
	accepted   int
	inARow     int   // signs of an outage since any other response
	failure    error // the latest
	retryAfter time.Duration
	gone       bool // the receiver asked for no more messages
}

type attempt struct {
	id  string
	err error
}

// deliver sends messages until the round ends, and records their outcomes in f.known.
func (f *feed) deliver(ctx context.Context, claims []pending) (result roundResult, err error) {
	if len(claims) == 0 || f.status.PausedAt != 0 {
		return result, nil
	}
	sender, invalid := f.sender(ctx)
	if invalid != nil {
		return roundResult{failure: invalid}, nil
	}
	defer sender.CloseIdle()
	finished, sending, started := make(chan attempt, feedSendsMax), 0, f.cfg.Clock()
	for i := range claims {
		// Send one at a time until the receiver has accepted a message, and again after a sign of an outage.
		for ; sending == feedSendsMax || sending > 0 && (result.accepted == 0 || result.inARow > 0); sending-- {
			f.record(ctx, <-finished, &result)
		}
		if result.gone || result.inARow >= roundFailuresMax || result.retryAfter > 0 || ctx.Err() != nil || f.cfg.Clock().Sub(started) >= roundMax {
			break
		}
		var m *webhook.Message
		if m, err = f.message(ctx, &claims[i]); err != nil {
			break
		}
		if m == nil {
			f.status.Pending--
			continue
		}
		sending++
		go func() { finished <- attempt{m.ID, sender.Send(ctx, *m)} }()
	}
	for range sending {
		f.record(ctx, <-finished, &result)
	}
	return result, err
}

func (f *feed) sender(ctx context.Context) (*webhook.Sender, error) {
	plain, err := OpenWebhook(ctx, f.cfg.Opener, f.receiver.Tenant, &f.receiver.Webhook)
	if err != nil {
		return nil, err
	}
	return f.cfg.Network.Sender(plain, f.cfg.Clock)
}

func (f *feed) record(ctx context.Context, a attempt, result *roundResult) {
	f.attempts++
	switch {
	case a.err == nil:
		f.known[a.id] = delivery{accepted: true}
		f.status.Pending--
		result.accepted, result.inARow = result.accepted+1, 0
	case ctx.Err() == nil: // an attempt that this server cancelled says nothing about the receiver
		f.known[a.id] = delivery{failedAt: f.attempts}
		result.failure, result.inARow = a.err, result.inARow+1
		if refusal, ok := errors.AsType[*webhook.FailureError](a.err); ok {
			result.gone = result.gone || refusal.Status == http.StatusGone
			result.retryAfter = max(result.retryAfter, refusal.RetryAfter)
			if !meansOutage(refusal.Status) {
				result.inARow = 0
			}
		}
	}
}

// meansOutage reports whether a status says that the receiver takes no message now. Any other may
// concern one message, and must not keep the rest from being tried.
func meansOutage(status int) bool {
	return status == http.StatusTooManyRequests || status >= http.StatusBadGateway && status <= http.StatusGatewayTimeout
}

// message reads a claim again and returns its message, or nil if it has since been resolved or erased.
func (f *feed) message(ctx context.Context, p *pending) (*webhook.Message, error) {
	ctx, cancel := context.WithTimeout(ctx, storeCallTimeout)
	defer cancel()
	found, err := f.cfg.Store.Get(ctx, []claim.Key{p.key})
	if err == nil {
		err = found[0].Err
	}
	if err != nil {
		return nil, fmt.Errorf("read a claim in doubt: %w", err)
	}
	r := &found[0].Record
	if r.State != claim.InDoubt || tenantMessageID(r) != p.id {
		return nil, nil
	}
	return &webhook.Message{ID: p.id, Body: newEvent(r, f.receiver.Name, !f.receiver.Webhook.OmitEventIDs).encode()}, nil
}

// save stores the status if it has changed or is old. It works even if ctx is done.
func (f *feed) save(ctx context.Context, now claim.Time) error {
	unchanged := f.saved
	unchanged.Through, unchanged.CheckedAt = f.status.Through, f.status.CheckedAt
	if f.status == unchanged && f.status.Through >= f.saved.Through && now.Sub(f.saved.CheckedAt).Abs() < statusAgeMax {
		return nil
	}
	f.status.CheckedAt = now
	doc, err := json.Marshal(f.status)
	if err == nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), saveTimeout)
		defer cancel()
		err = f.cfg.Registry.PutNote(ctx, statusNote(f.receiver.Tenant), doc, registry.NoteMax)
	}
	if err != nil {
		return fmt.Errorf("save the status of a webhook: %w", err)
	}
	f.saved = f.status
	return nil
}
