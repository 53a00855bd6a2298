package simulation

import (
	"context"
	"fmt"
	"hash/crc32"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/registry"
)

const (
	tenantName = "shop"
	reason     = "simulation"
)

// operator simulates the person who administers the installation through its API. It changes policies and
// keys, accepts clocks, and resolves claims in doubt, whose lease expired under a policy that forbids takeovers.
type operator struct {
	random
	sim       *simulation
	claims    warifuv1connect.ClaimAdminServiceClient
	tenants   warifuv1connect.TenantAdminServiceClient
	platform  warifuv1connect.PlatformAdminServiceClient
	clock     warifuv1connect.ClockServiceClient
	aliases   warifuv1connect.AliasServiceClient
	key       tenant.Key
	stored    sync.Once
	workerKey atomic.Pointer[apiKey]
	changing  chan struct{} // semaphore: one change at a time
}

type apiKey struct{ id, secret string }

func newOperator(sim *simulation) *operator {
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.DisableKeepAlives = true // like the CLI, which connects for each command
	secret, key := tenant.NewKey("test")
	api := client.Authorized(&http.Client{Transport: transport, Timeout: 10 * time.Second}, sim.network.warifuURL(nil), secret)
	return &operator{
		random: sim.plan.fork(), sim: sim, key: key, changing: make(chan struct{}, 1), claims: warifuv1connect.NewClaimAdminServiceClient(api),
		tenants: warifuv1connect.NewTenantAdminServiceClient(api), platform: warifuv1connect.NewPlatformAdminServiceClient(api),
		clock: warifuv1connect.NewClockServiceClient(api), aliases: warifuv1connect.NewAliasServiceClient(api),
	}
}

// bootstrap stores the operator's key before the first server starts.
func (o *operator) bootstrap(ctx context.Context, r registry.Registry) {
	o.stored.Do(func() {
		scopes := tenant.ScopeRead | tenant.ScopeResolve | tenant.ScopeAdminTenant | tenant.ScopeAdminPlatform
		_, err := r.Apply(ctx, registry.Change{
			ID: registry.ID{1}, Audit: []registry.AuditEntry{{Actor: "operator", Action: "key.create", Target: o.key.ID, Reason: reason}},
			Keys: []registry.Write[registry.Key]{registry.Put(registry.Key{ID: o.key.ID, Secret: registry.Hash(o.key.SecretSHA256), Scopes: scopes.Names()})},
		})
		o.sim.check(err)
	})
}

func (o *operator) setUp(ctx context.Context) {
	o.change(ctx, func(c *warifuv1.Change) error {
		_, err := o.platform.CreateTenant(ctx, &warifuv1.CreateTenantRequest{Name: tenantName, Change: c})
		return err
	})
	for _, s := range o.sim.plan.services {
		o.putPolicy(ctx, s, s.policy)
	}
	o.change(ctx, func(c *warifuv1.Change) error { return o.createKey(ctx, c) })
	sleep(ctx, 5*time.Second) // until every server knows the key
}

// change repeats a command until it succeeds.
func (o *operator) change(ctx context.Context, command func(*warifuv1.Change) error) {
	o.changing <- struct{}{}
	defer func() { <-o.changing }()
	for deadline := time.Now().Add(faultPeriod); sleep(ctx, 2*time.Second); {
		if err := command(&warifuv1.Change{Reason: reason}); err == nil {
			return
		} else if time.Now().After(deadline) {
			o.sim.check(fmt.Errorf("an operator's command keeps failing: %w", err))
			return
		}
	}
}

func (o *operator) putPolicy(ctx context.Context, s *service, p policy) {
	if s.recovers {
		p.hold, p.failOpen = true, false
	}
	wire := &warifuv1.ConsumerPolicy{RedeliveryWindow: durationpb.New(s.window), LeaseDefault: durationpb.New(p.lease)}
	if p.hold {
		wire.OnLeaseLoss = warifuv1.OnLeaseLoss_ON_LEASE_LOSS_HOLD
	}
	if p.failOpen {
		wire.OnUnavailable = warifuv1.OnUnavailable_ON_UNAVAILABLE_FAIL_OPEN
	}
	o.change(ctx, func(c *warifuv1.Change) error {
		current, _ := o.tenants.GetConsumer(ctx, &warifuv1.GetConsumerRequest{Tenant: tenantName, Name: s.name})
		c.ExpectedVersion = current.GetConsumer().GetVersion()
		confirm := o.sim.ledger.policySent(s, p)
		_, err := o.tenants.PutConsumer(ctx, &warifuv1.PutConsumerRequest{Tenant: tenantName, Name: s.name, Policy: wire, Change: c})
		if err == nil {
			confirm()
		}
		return err
	})
}

func (o *operator) addAlias(ctx context.Context, s *service, alias string) {
	o.change(ctx, func(c *warifuv1.Change) error {
		_, err := o.aliases.AddAlias(ctx, &warifuv1.AddAliasRequest{Tenant: tenantName, Consumer: s.name, Alias: alias, Change: c})
		return err
	})
}

func (o *operator) createKey(ctx context.Context, c *warifuv1.Change) error {
	res, err := o.tenants.CreateKey(ctx, &warifuv1.CreateKeyRequest{Tenant: tenantName, Scopes: []string{"claim", "read"}, Change: c})
	if err == nil {
		o.workerKey.Store(&apiKey{res.GetKey().GetId(), res.GetSecret()})
	}
	return err
}

func (o *operator) rotateKey(ctx context.Context, overlap time.Duration) {
	o.change(ctx, func(c *warifuv1.Change) error {
		res, err := o.tenants.RotateKey(ctx, &warifuv1.RotateKeyRequest{Tenant: tenantName, Id: o.workerKey.Load().id, Overlap: durationpb.New(overlap), Change: c})
		if err != nil { // the new secret may be lost with the response
			return o.createKey(ctx, c)
		}
		o.workerKey.Store(&apiKey{res.GetKey().GetId(), res.GetSecret()})
		return nil
	})
}

// watch follows the runbooks every few minutes. What fails waits for the next round.
func (o *operator) watch(ctx context.Context) {
	for sleep(ctx, o.between(30*time.Second, 4*time.Minute)) {
		o.checkClock(ctx)
		listedAt := o.sim.ledger.now()
		page, _ := o.claims.ListClaims(ctx, &warifuv1.ListClaimsRequest{Tenant: tenantName, States: []warifuv1.State{warifuv1.State_STATE_IN_DOUBT}, PageSize: 500})
		for _, c := range page.GetClaims() {
			o.resolve(ctx, c, listedAt)
		}
	}
}

// checkClock accepts a suspect clock if it shows the true time.
func (o *operator) checkClock(ctx context.Context) {
	res, _ := o.clock.GetClock(ctx, &warifuv1.GetClockRequest{})
	state, change := res.GetClock().GetState(), &warifuv1.Change{Reason: reason}
	var err error
	switch {
	case res.GetClock().GetClockTime().AsTime().Sub(o.sim.now()).Abs() > 5*time.Second:
		return
	case state == warifuv1.ClockState_CLOCK_STATE_BEHIND:
		_, err = o.clock.RepairClock(ctx, &warifuv1.RepairClockRequest{Change: change})
	case state == warifuv1.ClockState_CLOCK_STATE_AHEAD && o.chance(0.2): // usually the store accepts it first
		_, err = o.clock.ConfirmClock(ctx, &warifuv1.ConfirmClockRequest{Change: change})
	default:
		return
	}
	o.sim.ledger.note(nil, "the operator accepts the clock (%s); error: %v", state, err)
}

// resolve looks up whether the effect happened. Sometimes the operator overlooks it. The operator
// races with the workers for a fifth of the events. For the others it waits until it is needed, so
// that its help hides no stall.
func (o *operator) resolve(ctx context.Context, c *warifuv1.ClaimRecord, seenAt time.Duration) {
	key, d := recordKey{c.GetConsumer(), c.GetEventId()}, doubt{at: seenAt, fence: c.GetFence()}
	races := crc32.ChecksumIEEE([]byte(key.eventID))%5 == 0
	if h := o.sim.ledger.withSteps(key); h != nil {
		o.resolveSteps(ctx, h, c, races)
		return
	}
	if !races && !o.sim.ledger.needsPerson(key, d) {
		return
	}
	req := retryRequest(c)
	retry := !o.sim.ledger.hasEffect(key) || o.chance(0.1)
	if !retry {
		req.Resolution, req.Completion = warifuv1.Resolution_RESOLUTION_COMPLETE, &warifuv1.Completion{Outcome: warifuv1.Outcome_OUTCOME_SUCCEEDED}
	}
	o.sim.ledger.resolving(key, d, retry)
	_, _ = o.claims.ResolveClaim(ctx, req)
}

func retryRequest(c *warifuv1.ClaimRecord) *warifuv1.ResolveClaimRequest {
	return &warifuv1.ResolveClaimRequest{
		Tenant: tenantName, Consumer: c.GetConsumer(), EventId: c.GetEventId(), ExpectedFence: c.GetFence(), ExpectedState: c.GetState(),
		Resolution: warifuv1.Resolution_RESOLUTION_RETRY, Reason: reason,
	}
}
