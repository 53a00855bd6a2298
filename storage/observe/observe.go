// Package observe is a store decorator that records metrics and trace spans. It changes no result.
// Wrap it directly around the driver, or around the Bloom filter if there is one:
//
//	store, err = observe.New(observe.Config{Store: driver, Registry: registry, Clock: time.Now})
//
// Metric names start with warifu_store_, and the only labels are the operation and the outcome.
// Metrics and spans never include a tenant, consumer or event. Spans also omit error messages,
// because database errors can quote keys.
//
// warifu_store_operation_items_total counts requested items, and warifu_store_applied_items_total
// counts written ones. A resent claim or completion counts only in the first.
package observe

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel/trace"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// Config configures a Store. Store, Registry and Clock are required.
type Config struct {
	Store storage.Store
	// Registry is where New registers the metrics.
	Registry prometheus.Registerer
	// Clock measures durations, so its times must include a monotonic reading.
	Clock func() time.Time
	// Tracer starts a child span for each operation in a sampled trace. Nil disables tracing.
	Tracer trace.TracerProvider
}

// Store is an instrumented storage.Store. It is safe for concurrent use. For each operation it
// counts the items requested or scanned, and the items applied (written or deleted).
type Store struct {
	storage.Store
	clock  func() time.Time
	tracer trace.Tracer // nil: no spans
	ops    [operationCount]opMetrics
}

var _ storage.Store = (*Store)(nil)

// New registers the metrics and returns a decorator of c.Store.
func New(c Config) (*Store, error) {
	var errs []error
	rejectIf := func(missing bool, field string) {
		if missing {
			errs = append(errs, errors.New(field+" is missing"))
		}
	}
	rejectIf(c.Store == nil, "Store")
	rejectIf(c.Registry == nil, "Registry")
	rejectIf(c.Clock == nil, "Clock")
	if err := errors.Join(errs...); err != nil {
		return nil, fmt.Errorf("observe: %w", err)
	}
	s := &Store{Store: c.Store, clock: c.Clock}
	if c.Tracer != nil {
		s.tracer = c.Tracer.Tracer("github.com/warifu/warifu/storage/observe")
	}
	if err := s.register(c.Registry); err != nil {
		return nil, fmt.Errorf("observe: register metrics: %w", err)
	}
	return s, nil
}

// InsertOrGet implements storage.Store. An item counts as applied if this call created its record:
// the record is at version 1, has the request's attempt ID, and was claimed at this call's store
// time.
func (s *Store) InsertOrGet(ctx context.Context, reqs []claim.Request) ([]storage.Found, error) {
	call := s.begin(ctx, insertOrGet)
	found, err := s.Store.InsertOrGet(call.ctx, reqs)
	applied := 0
	for i := range min(len(found), len(reqs)) {
		if r := &found[i].Record; found[i].Err == nil && r.State != claim.Absent && r.Version == 1 && r.AttemptID == reqs[i].Attempt && r.ClaimedAt == found[i].Now {
			applied++
		}
	}
	call.countItems(found)
	call.end(len(reqs), applied, err)
	return found, err
}

// Get implements storage.Store.
func (s *Store) Get(ctx context.Context, keys []claim.Key) ([]storage.Found, error) {
	call := s.begin(ctx, get)
	found, err := s.Store.Get(call.ctx, keys)
	call.countItems(found)
	call.end(len(keys), 0, err)
	return found, err
}

// Transition implements storage.Store.
func (s *Store) Transition(ctx context.Context, ts []claim.Transition) ([]storage.Found, error) {
	call := s.begin(ctx, transition)
	found, err := s.Store.Transition(call.ctx, ts)
	call.end(len(ts), call.countItems(found), err)
	return found, err
}

// Replace implements storage.Store.
func (s *Store) Replace(ctx context.Context, swaps []claim.Swap) ([]storage.Found, error) {
	call := s.begin(ctx, replace)
	found, err := s.Store.Replace(call.ctx, swaps)
	call.end(len(swaps), call.countItems(found), err)
	return found, err
}

// Sweep implements storage.Store. It counts scanned candidates as items.
func (s *Store) Sweep(ctx context.Context, step storage.Sweep) (storage.Swept, error) {
	call := s.begin(ctx, sweep)
	swept, err := s.Store.Sweep(call.ctx, step)
	call.end(swept.Looked, swept.Deleted, err)
	return swept, err
}

// Lapsed implements storage.Store. It counts scanned candidates as items.
func (s *Store) Lapsed(ctx context.Context, step storage.LapseStep) (storage.Lapses, error) {
	call := s.begin(ctx, lapsed)
	lapses, err := s.Store.Lapsed(call.ctx, step)
	call.end(lapses.Looked, 0, err)
	return lapses, err
}

// List implements storage.Store. It counts returned records as items.
func (s *Store) List(ctx context.Context, l storage.List) (storage.Page, error) {
	call := s.begin(ctx, list)
	page, err := s.Store.List(call.ctx, l)
	call.end(len(page.Records), 0, err)
	return page, err
}

// Scan implements storage.Store. It counts visited keys as items.
func (s *Store) Scan(ctx context.Context, visit func(claim.Key) error) error {
	call := s.begin(ctx, scan)
	keys := 0
	err := s.Store.Scan(call.ctx, func(k claim.Key) error {
		keys++
		return visit(k)
	})
	call.end(keys, 0, err)
	return err
}

// Tally implements storage.Store. It counts tallied records as items.
func (s *Store) Tally(ctx context.Context, step storage.TenantStep) (storage.Tallied, error) {
	call := s.begin(ctx, tally)
	tallied, err := s.Store.Tally(call.ctx, step)
	keys := 0
	for _, counts := range tallied.Counts {
		keys += int(counts.Keys)
	}
	call.end(keys, 0, err)
	return tallied, err
}

// Purge implements storage.Store. It counts scanned records as items.
func (s *Store) Purge(ctx context.Context, step storage.TenantStep) (storage.Purged, error) {
	call := s.begin(ctx, purge)
	purged, err := s.Store.Purge(call.ctx, step)
	call.end(purged.Looked, purged.Deleted, err)
	return purged, err
}
