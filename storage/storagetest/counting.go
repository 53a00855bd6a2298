package storagetest

import (
	"context"
	"sync"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// Method names a method of storage.Store.
type Method string

// The methods that the store decorators Counting and Faulty intercept.
const (
	InsertOrGet Method = "InsertOrGet"
	Get         Method = "Get"
	Transition  Method = "Transition"
	Replace     Method = "Replace"
	SweepStep   Method = "Sweep"
	ListPage    Method = "List"
	Scan        Method = "Scan"
	TallyStep   Method = "Tally"
	PurgeStep   Method = "Purge"
	LapsedStep  Method = "Lapsed"
)

// Counting is a store decorator that counts the calls of each method and the items (requests, keys
// or records) that they handle. Tests use it to limit round trips.
type Counting struct {
	storage.Store

	mu struct {
		sync.Mutex
		calls, items map[Method]int
	}
}

// NewCounting wraps store.
func NewCounting(store storage.Store) *Counting {
	c := &Counting{Store: store}
	c.Reset()
	return c
}

// Reset sets all counts to zero.
func (c *Counting) Reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.calls, c.mu.items = map[Method]int{}, map[Method]int{}
}

// Calls returns how often m was called.
func (c *Counting) Calls(m Method) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.calls[m]
}

// Items returns the total number of items in calls of m.
func (c *Counting) Items(m Method) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.items[m]
}

// Trips returns the total number of InsertOrGet, Get, Transition and Replace calls.
func (c *Counting) Trips() int {
	return c.Calls(InsertOrGet) + c.Calls(Get) + c.Calls(Transition) + c.Calls(Replace)
}

func (c *Counting) count(m Method, items int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.calls[m]++
	c.mu.items[m] += items
}

// InsertOrGet implements storage.Store.
func (c *Counting) InsertOrGet(ctx context.Context, reqs []claim.Request) ([]storage.Found, error) {
	c.count(InsertOrGet, len(reqs))
	return c.Store.InsertOrGet(ctx, reqs)
}

// Get implements storage.Store.
func (c *Counting) Get(ctx context.Context, keys []claim.Key) ([]storage.Found, error) {
	c.count(Get, len(keys))
	return c.Store.Get(ctx, keys)
}

// Transition implements storage.Store.
func (c *Counting) Transition(ctx context.Context, ts []claim.Transition) ([]storage.Found, error) {
	c.count(Transition, len(ts))
	return c.Store.Transition(ctx, ts)
}

// Replace implements storage.Store.
func (c *Counting) Replace(ctx context.Context, swaps []claim.Swap) ([]storage.Found, error) {
	c.count(Replace, len(swaps))
	return c.Store.Replace(ctx, swaps)
}

// Sweep implements storage.Store. It counts scanned candidates as items.
func (c *Counting) Sweep(ctx context.Context, s storage.Sweep) (storage.Swept, error) {
	swept, err := c.Store.Sweep(ctx, s)
	c.count(SweepStep, swept.Looked)
	return swept, err
}

// Lapsed implements storage.Store. It counts scanned candidates as items.
func (c *Counting) Lapsed(ctx context.Context, step storage.LapseStep) (storage.Lapses, error) {
	lapses, err := c.Store.Lapsed(ctx, step)
	c.count(LapsedStep, lapses.Looked)
	return lapses, err
}

// List implements storage.Store. It counts returned records as items.
func (c *Counting) List(ctx context.Context, l storage.List) (storage.Page, error) {
	page, err := c.Store.List(ctx, l)
	c.count(ListPage, len(page.Records))
	return page, err
}

// Tally implements storage.Store. It counts tallied records as items.
func (c *Counting) Tally(ctx context.Context, step storage.TenantStep) (storage.Tallied, error) {
	tallied, err := c.Store.Tally(ctx, step)
	keys := 0
	for _, counts := range tallied.Counts {
		keys += int(counts.Keys)
	}
	c.count(TallyStep, keys)
	return tallied, err
}

// Purge implements storage.Store. It counts scanned records as items.
func (c *Counting) Purge(ctx context.Context, step storage.TenantStep) (storage.Purged, error) {
	purged, err := c.Store.Purge(ctx, step)
	c.count(PurgeStep, purged.Looked)
	return purged, err
}

// Scan implements storage.Store. It counts visited keys as items.
func (c *Counting) Scan(ctx context.Context, visit func(claim.Key) error) error {
	keys := 0
	err := c.Store.Scan(ctx, func(k claim.Key) error {
		keys++
		return visit(k)
	})
	c.count(Scan, keys)
	return err
}
