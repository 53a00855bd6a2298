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
	"uuid"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// installation is a store and a host for each server. It starts with no tenants or keys.
type installation struct {
	terminal
	store string // a URL; empty means the embedded store of a single server
	hosts []*host
	// adminKey is the platform admin key, which bootstrapAndStart creates.
	adminKey string
}

func newInstallation(t *testing.T, store string, servers int) *installation {
	t.Helper()
	inst := &installation{terminal: newTerminal(t, currentProgram), store: store}
	for range servers {
		h := &host{t: t, dir: t.TempDir()}
		storeSetting := "data: " + h.dataDir()
		if store != "" {
			storeSetting = fmt.Sprintf("store: %q", store)
		}
		config := "listen: 127.0.0.1:0\nmetrics_listen: 127.0.0.1:0\nlog_level: info\nlog_format: json\ndrain_delay: 0s\n" + storeSetting + "\n"
		if err := os.WriteFile(h.configPath(), []byte(config), 0o600); err != nil {
			t.Fatal(err)
		}
		inst.hosts = append(inst.hosts, h)
	}
	return inst
}

func (h *host) dataDir() string { return filepath.Join(h.dir, "data") }

// bootstrapAndStart creates the admin key and starts the servers. Commands then use the first server.
func (inst *installation) bootstrapAndStart() []*process {
	inst.t.Helper()
	storeFlags := []string{"--data", inst.hosts[0].dataDir()}
	if inst.store != "" {
		storeFlags = []string{"--store", inst.store}
	}
	var first struct{ Key string }
	inst.runJSON(&first, append([]string{"keys", "bootstrap"}, storeFlags...)...)
	inst.adminKey = first.Key
	var all []*process
	for _, h := range inst.hosts {
		all = append(all, h.start())
	}
	inst.runWithInput(first.Key+"\n", "context", "add", "ops", "--url", all[0].url, "--api-key-stdin")
	return all
}

// tenantClient is a tenant's client of one server. Its API key can change while it is in use.
type tenantClient struct {
	t   *testing.T
	key *atomic.Pointer[string]
	claimClient
}

// RoundTrip sends the request with the current key.
func (c *currentKeyTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	return bearerTransport{*c.key.Load(), c.next}.RoundTrip(r)
}

type currentKeyTransport struct {
	key  *atomic.Pointer[string]
	next http.RoundTripper
}

func (p *process) clientWithKey(key *atomic.Pointer[string]) *tenantClient {
	network := newHTTPTransport()
	p.t.Cleanup(network.CloseIdleConnections)
	transport := connecthttp.NewTransport(&http.Client{Transport: &currentKeyTransport{key, network}}, p.url, connecthttp.WithCompressors())
	return &tenantClient{p.t, key, warifuv1connect.NewClaimServiceClient(connect.NewClient(transport))}
}

func newKeyRef(text string) *atomic.Pointer[string] {
	var p atomic.Pointer[string]
	p.Store(&text)
	return &p
}

// claimNew claims a new event, and returns an error unless it is granted.
func (client *tenantClient) claimNew(consumer string) (op, error) {
	o := op{kind: claimCall, consumer: consumer, event: uuid.New().String(), attempt: uuid.New().String()}
	ctx, cancel := context.WithTimeout(client.t.Context(), waitTimeout)
	defer cancel()
	res, err := client.Claim(ctx, &warifuv1.ClaimRequest{
		Consumer: o.consumer, EventId: o.event, AttemptId: o.attempt, Lease: durationpb.New(leaseLength),
	})
	if err == nil && res.GetDecision() != warifuv1.Decision_DECISION_GRANTED {
		err = fmt.Errorf("a new event got %v, want GRANTED", res.GetDecision())
	}
	o.fence = res.GetGrant().GetFence()
	return o, err
}

// complete completes a granted attempt.
func (client *tenantClient) complete(o op) error {
	o.body = "done"
	ctx, cancel := context.WithTimeout(client.t.Context(), waitTimeout)
	defer cancel()
	res, err := client.Complete(ctx, o.complete())
	if err == nil && !res.GetAccepted() {
		err = fmt.Errorf("the completion got %v, want it accepted", res.GetStatus())
	}
	return err
}

// backgroundLoad claims and completes new events until it is stopped or a call fails.
type backgroundLoad struct {
	workers  sync.WaitGroup
	calls    atomic.Int64
	stopped  atomic.Bool
	firstErr atomic.Pointer[error]
}

const (
	loadWorkersPerClient = 4
	loadStepCalls        = 100
)

func startLoad(consumer string, clients ...*tenantClient) *backgroundLoad {
	c := &backgroundLoad{}
	for _, client := range clients {
		for range loadWorkersPerClient {
			c.workers.Go(func() {
				for !c.stopped.Load() && c.firstErr.Load() == nil {
					o, err := client.claimNew(consumer)
					if err == nil {
						err = client.complete(o)
					}
					if err != nil {
						c.firstErr.CompareAndSwap(nil, &err)
					}
					c.calls.Add(2)
				}
			})
		}
	}
	return c
}

// awaitProgress waits for loadStepCalls more calls, or for a failure.
func (c *backgroundLoad) awaitProgress(t *testing.T) {
	t.Helper()
	until := c.calls.Load() + loadStepCalls
	poll.Eventually(t, "more calls", func() bool { return c.calls.Load() >= until || c.firstErr.Load() != nil })
}

// stop ends the load and returns the error of the first call that failed.
func (c *backgroundLoad) stop() error {
	c.stopped.Store(true)
	c.workers.Wait()
	if err := c.firstErr.Load(); err != nil {
		return *err
	}
	return nil
}
