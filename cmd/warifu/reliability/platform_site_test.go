package reliability_test

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"github.com/google/uuid"
	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/internal/poll"
)

// site is an installation without anything: a store and a folder for each server.
type site struct {
	terminal
	store string // its URL; empty: a folder of the one server
	hosts []*host
	// adminKey is the platform admin key, which open creates.
	adminKey string
}

func newSite(t *testing.T, store string, servers int) *site {
	t.Helper()
	s := &site{terminal: newTerminal(t, program), store: store}
	for range servers {
		h := &host{t: t, dir: t.TempDir()}
		place := "data: " + h.data()
		if store != "" {
			place = fmt.Sprintf("store: %q", store)
		}
		config := "listen: 127.0.0.1:0\nmetrics_listen: 127.0.0.1:0\nlog_level: info\nlog_format: json\ndrain_delay: 0s\n" + place + "\n"
		if err := os.WriteFile(h.config(), []byte(config), 0o600); err != nil {
			t.Fatal(err)
		}
		s.hosts = append(s.hosts, h)
	}
	return s
}

func (h *host) data() string { return filepath.Join(h.dir, "data") }

// open makes the first key and starts the servers; commands ask the first one.
func (s *site) open() []*process {
	s.t.Helper()
	place := []string{"--data", s.hosts[0].data()}
	if s.store != "" {
		place = []string{"--store", s.store}
	}
	var first struct{ Key string }
	s.read(&first, append([]string{"keys", "bootstrap"}, place...)...)
	s.adminKey = first.Key
	var all []*process
	for _, h := range s.hosts {
		all = append(all, h.start())
	}
	s.runWithInput(first.Key+"\n", "context", "add", "ops", "--url", all[0].url, "--api-key-stdin")
	return all
}

// team is a tenant's program: its key may change while it works.
type team struct {
	t   *testing.T
	key *atomic.Pointer[string]
	api
}

// RoundTrip implements http.RoundTripper: the key of the moment.
func (m *teamNetwork) RoundTrip(r *http.Request) (*http.Response, error) {
	return bearer{*m.key.Load(), m.next}.RoundTrip(r)
}

type teamNetwork struct {
	key  *atomic.Pointer[string]
	next http.RoundTripper
}

func (p *process) team(key *atomic.Pointer[string]) *team {
	network := newNetwork()
	p.t.Cleanup(network.CloseIdleConnections)
	transport := connecthttp.NewTransport(&http.Client{Transport: &teamNetwork{key, network}}, p.url, connecthttp.WithCompressors())
	return &team{p.t, key, warifuv1connect.NewClaimServiceClient(connect.NewClient(transport))}
}

func keyOf(text string) *atomic.Pointer[string] {
	var p atomic.Pointer[string]
	p.Store(&text)
	return &p
}

// claim claims a fresh event.
func (m *team) claim(consumer string) (op, error) {
	o := op{kind: claimCall, consumer: consumer, event: uuid.NewString(), attempt: uuid.NewString()}
	ctx, cancel := context.WithTimeout(m.t.Context(), patience)
	defer cancel()
	res, err := m.Claim(ctx, &warifuv1.ClaimRequest{
		Consumer: o.consumer, EventId: o.event, AttemptId: o.attempt, Lease: durationpb.New(leaseLength),
	})
	if err == nil && res.GetDecision() != warifuv1.Decision_DECISION_GRANTED {
		err = fmt.Errorf("a fresh event is answered %v", res.GetDecision())
	}
	o.fence = res.GetGrant().GetFence()
	return o, err
}

// complete completes what claim has claimed.
func (m *team) complete(o op) error {
	o.body = "done"
	ctx, cancel := context.WithTimeout(m.t.Context(), patience)
	defer cancel()
	res, err := m.Complete(ctx, o.complete())
	if err == nil && !res.GetAccepted() {
		err = fmt.Errorf("a completion is answered %v", res.GetStatus())
	}
	return err
}

// crew is a team at work on several servers until it is told to stop.
type crew struct {
	all   sync.WaitGroup
	calls atomic.Int64
	ended atomic.Bool
	fault atomic.Pointer[error] // of the first call that failed
}

const (
	crewSize = 4 // programs of one team at one server
	crewTask = 100
)

// newCrew claims and completes, again and again.
func newCrew(consumer string, teams ...*team) *crew {
	c := &crew{}
	for _, m := range teams {
		for range crewSize {
			c.all.Go(func() {
				for !c.ended.Load() && c.fault.Load() == nil {
					o, err := m.claim(consumer)
					if err == nil {
						err = m.complete(o)
					}
					if err != nil {
						c.fault.CompareAndSwap(nil, &err)
					}
					c.calls.Add(2)
				}
			})
		}
	}
	return c
}

// task waits until the crew has made some more calls, or one has failed.
func (c *crew) task(t *testing.T) {
	t.Helper()
	until := c.calls.Load() + crewTask
	poll.Eventually(t, "more calls", func() bool { return c.calls.Load() >= until || c.fault.Load() != nil })
}

// end stops the crew and returns the first call that failed.
func (c *crew) end() error {
	c.ended.Store(true)
	c.all.Wait()
	if err := c.fault.Load(); err != nil {
		return *err
	}
	return nil
}
