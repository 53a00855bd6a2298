package reliability_test

import (
	"context"
	"slices"
	"sync"
	"time"

	"connectrpc.com/connect/v2"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// The nemesis test revokes API keys during failovers and pauses. This file records whether each server
// still accepts them, for the checker.

const (
	probeInterval = 250 * time.Millisecond
	// stallMin is the silence from which a server counts as paused. A busy machine can stall a
	// process that the nemesis has left alone, and a lease may then rightly expire.
	stallMin = workerLease / 2
)

// probedKey is an API key that only the prober uses.
type probedKey struct {
	id      string
	clients []*tenantClient // one for each server
	revoked time.Time
}

// use makes a call that needs no database.
func (k *probedKey) use(ctx context.Context, server int) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	_, err := k.clients[server].GetPolicy(ctx, &warifuv1.GetPolicyRequest{Consumer: firstName})
	return err
}

// keyProber keeps presenting revoked keys to the servers, and notes when a server is silent.
type keyProber struct {
	ledger *faultLedger
	valid  *probedKey
	unused []*probedKey

	mu      sync.Mutex
	revoked []*probedKey
}

func newKeyProber(r *replicatedInstallation, l *faultLedger, keys int) *keyProber {
	p := &keyProber{ledger: l, valid: &probedKey{clients: r.clients}}
	for range keys {
		key := r.issueKey("create", "--tenant", "acme", "--scope", "claim")
		p.unused = append(p.unused, &probedKey{id: key.Key.ID, clients: r.clientsWith(key)})
	}
	return p
}

func (p *keyProber) unusedKey() *probedKey {
	key := p.unused[0]
	p.unused = p.unused[1:]
	return key
}

// watch begins to probe a key whose revocation has been acknowledged.
func (p *keyProber) watch(key *probedKey) {
	p.mu.Lock()
	defer p.mu.Unlock()
	key.revoked = time.Now()
	p.revoked = append(p.revoked, key)
}

// run probes one server until ctx ends.
func (p *keyProber) run(ctx context.Context, server int) {
	for ctx.Err() == nil {
		start := time.Now()
		_ = backoff.Sleep(ctx, probeInterval) // the loop's condition checks ctx
		_ = p.valid.use(ctx, server)          // any answer shows that the server runs
		if time.Since(start) > stallMin {
			p.ledger.unreachable(server, since(start))
		}
		p.probeRevoked(ctx, server)
	}
}

func (p *keyProber) probeRevoked(ctx context.Context, server int) {
	p.mu.Lock()
	keys := slices.Clone(p.revoked)
	p.mu.Unlock()
	for _, key := range keys {
		sent := time.Now()
		err := key.use(ctx, server)
		if err == nil || connect.CodeOf(err) == connect.CodeUnauthenticated {
			p.ledger.probed(keyProbe{key: key.id, revoked: key.revoked, server: server, sent: sent, accepted: err == nil})
		}
	}
}
