package simulation

import (
	"context"
	"net/http"
	"testing"
	"testing/synctest"
	"time"
	"uuid"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/internal/uptime"
	"github.com/warifu/warifu/storage/claim"
)

// These tests script one outage of real servers with default settings, and so the default lease of 30 s.

const (
	granted    = warifuv1.Decision_DECISION_GRANTED
	duplicate  = warifuv1.Decision_DECISION_DUPLICATE
	inProgress = warifuv1.Decision_DECISION_IN_PROGRESS
	inDoubt    = warifuv1.Decision_DECISION_IN_DOUBT
)

// afterExpiry is the decision for an expired lease, by consumer.
var afterExpiry = map[string]warifuv1.Decision{"regrant": granted, "hold": inDoubt}

func TestHolderGetsTimeToReportAfterAnOutage(t *testing.T) {
	for name, c := range map[string]struct {
		servers int
		outage  func(*script)
	}{
		"restart":                           {1, func(s *script) { s.stopServers(s.servers, 35*time.Second) }},
		"long stop":                         {1, func(s *script) { s.stopServers(s.servers, 50*time.Minute) }},
		"stop of a fleet":                   {2, func(s *script) { s.stopServers(s.servers, 35*time.Second) }},
		"database outage":                   {2, func(s *script) { s.impair(storeDown, 35*time.Second) }},
		"frozen server":                     {1, func(s *script) { s.impair(paused, 35*time.Second) }},
		"lease ends just after the restart": {1, func(s *script) { s.stopServers(s.servers, 27*time.Second) }},
	} {
		t.Run(name, func(t *testing.T) {
			runScript(t, c.servers, func(s *script) {
				var finished []*warifuv1.CompleteRequest
				for consumer := range afterExpiry {
					finished = append(finished, s.grant(consumer, "finished"))
					s.grant(consumer, "dead")
				}
				c.outage(s)

				for range 20 {
					for consumer := range afterExpiry {
						s.wantDecision(consumer, "finished", inProgress)
					}
					time.Sleep(time.Second)
				}
				s.wantInDoubt(0)
				for _, req := range finished {
					if res, err := s.claims.Complete(s.ctx, req); res.GetStatus() != warifuv1.Status_STATUS_OK {
						t.Errorf("late completion = %v, %v, want OK", res, err)
					}
					s.wantDecision(req.GetConsumer(), "finished", duplicate)
				}

				time.Sleep(uptime.Grace)
				s.wantInDoubt(1)
				if !s.markedInDoubt("dead") {
					t.Error("the lease monitor has not marked the dead worker's claim")
				}
				for consumer, want := range afterExpiry {
					s.wantDecision(consumer, "dead", want)
				}
			})
		})
	}
}

func TestRepeatedRestartsDoNotKeepADeadWorkersLease(t *testing.T) {
	for _, up := range []time.Duration{0, 8 * time.Second} {
		t.Run(up.String(), func(t *testing.T) {
			runScript(t, 1, func(s *script) {
				s.grant("regrant", "dead")
				for range 35 {
					s.stopServers(s.servers, 35*time.Second)
					if res, _ := s.claim("regrant", "dead"); res.GetDecision() == granted {
						return
					}
					time.Sleep(up)
				}
				t.Error("the event was never granted again")
			})
		})
	}
}

func TestLeaseEndsOnTimeWhileAnotherServerIsUp(t *testing.T) {
	runScript(t, 2, func(s *script) {
		s.grant("regrant", "dead")
		s.stopServers(s.servers[:1], 20*time.Second)
		time.Sleep(11 * time.Second)
		s.wantDecision("regrant", "dead", granted)
	})
}

// script drives a simulation that has servers but no workers or planned faults.
type script struct {
	*simulation
	ctx    context.Context //nolint:containedctx // it lasts as long as the servers
	claims warifuv1connect.ClaimServiceClient
}

func runScript(t *testing.T, servers int, run func(*script)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		services := []*service{{name: "regrant", window: time.Hour}, {name: "hold", window: time.Hour, policy: policy{hold: true}}}
		for _, svc := range services {
			svc.policy.lease = 30 * time.Second
		}
		sim := newSimulation(t, &plan{random: newRandom(1), servers: servers, services: services})
		ctx := sim.startServers()
		defer sim.close()
		sim.operator.setUp(ctx)
		time.Sleep(time.Minute)
		transport := http.DefaultTransport.(*http.Transport).Clone()
		transport.DisableKeepAlives = true
		api := client.Authorized(&http.Client{Transport: transport, Timeout: 10 * time.Second}, sim.network.warifuURL(nil), sim.operator.workerKey.Load().secret)
		run(&script{sim, ctx, warifuv1connect.NewClaimServiceClient(api)})
	})
}

func (s *script) stopServers(servers []*host, d time.Duration) {
	for _, h := range servers {
		defer h.down.set()()
		h.current.Load().crash()
	}
	time.Sleep(d)
}

func (s *script) impair(conditionOf func(*host) *condition, d time.Duration) {
	fault{plannedFault{kind: &faultKind{}, duration: d}, s.simulation}.setCondition(s.ctx, s.servers, conditionOf)
}

// claim retries quickly, so that it is the first call that a recovered server answers.
func (s *script) claim(consumer, event string) (*warifuv1.ClaimResponse, *warifuv1.ClaimRequest) {
	req := &warifuv1.ClaimRequest{Consumer: consumer, EventId: event, AttemptId: uuid.New().String()}
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(10 * time.Millisecond) {
		res, err := s.claims.Claim(s.ctx, req)
		if err == nil {
			return res, req
		}
		if time.Now().After(deadline) {
			s.t.Fatalf("claim %s of %s: %v", event, consumer, err)
		}
	}
}

// grant claims a new event, and returns the request that completes it.
func (s *script) grant(consumer, event string) *warifuv1.CompleteRequest {
	res, req := s.claim(consumer, event)
	return &warifuv1.CompleteRequest{
		Consumer: consumer, EventId: event, AttemptId: req.GetAttemptId(), Fence: res.GetGrant().GetFence(),
		Completion: &warifuv1.Completion{Outcome: warifuv1.Outcome_OUTCOME_SUCCEEDED},
	}
}

func (s *script) wantDecision(consumer, event string, want warifuv1.Decision) {
	s.t.Helper()
	if res, _ := s.claim(consumer, event); res.GetDecision() != want {
		s.t.Fatalf("decision for %s of %s = %v, want %v", event, consumer, res.GetDecision(), want)
	}
}

// wantInDoubt checks what an operator sees: the list of claims in doubt, and a finding for them.
func (s *script) wantInDoubt(want int) {
	s.t.Helper()
	page, err := s.operator.claims.ListClaims(s.ctx, &warifuv1.ListClaimsRequest{Tenant: tenantName, States: []warifuv1.State{warifuv1.State_STATE_IN_DOUBT}})
	s.check(err)
	findings, err := s.operator.tenants.ListFindings(s.ctx, &warifuv1.ListFindingsRequest{Tenant: tenantName})
	s.check(err)
	if len(page.GetClaims()) != want || len(findings.GetFindings()) != want {
		s.t.Errorf("%d claims in doubt and %d findings, want %d of each", len(page.GetClaims()), len(findings.GetFindings()), want)
	}
}

// markedInDoubt reads the stored state, which the API does not tell apart from an expired lease.
func (s *script) markedInDoubt(event string) bool {
	key := claim.Key{Tenant: 1, Consumer: "hold", EventID: event}
	found, err := s.servers[0].current.Load().store.Get(s.ctx, []claim.Key{key})
	s.check(err)
	return err == nil && found[0].Record.State == claim.InDoubt
}
