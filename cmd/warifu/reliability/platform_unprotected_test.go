package reliability_test

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"
	"uuid"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectproto"
	"google.golang.org/genproto/googleapis/rpc/errdetails"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/shared/poll"
	"github.com/warifu/warifu/server/journal"
)

// The consumers differ in their policy for a store outage.
const (
	failOpenConsumer   = "opens"
	failClosedConsumer = "closes"
)

// storeTimeout is how long each claim would wait for an unavailable store.
// It also bounds the server's first queries, so it must suffice on a busy machine.
const storeTimeout = 3 * time.Second

// journaledHost is a server on a database, with a journal of the minimum size.
func journaledHost(t *testing.T, store string) *host {
	t.Helper()
	c := newCredential()
	h := &host{t: t, dir: t.TempDir(), key: c.text}
	config := fmt.Sprintf(`listen: 127.0.0.1:0
metrics_listen: 127.0.0.1:0
store: %q
store_timeout: %v
journal: %s
journal_size: 4MiB
log_level: info
log_format: json
drain_delay: 0s
tenants:
  - id: 1
    name: shop
    strict: true
    keys: [{id: "%s", secret_sha256: "%s"}]
    consumers:
      - {name: %s, redelivery_window: 4h, on_unavailable: FAIL_OPEN}
      - {name: %s, redelivery_window: 4h, on_unavailable: FAIL_CLOSED}
`, store, storeTimeout, h.journalDir(), c.key.ID, hex.EncodeToString(c.key.SecretSHA256[:]), failOpenConsumer, failClosedConsumer)
	if err := os.WriteFile(h.configPath(), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	return h
}

func (h *host) journalDir() string { return filepath.Join(h.dir, "journal") }

// errorInfo returns an error's Warifu detail, and the delay in its standard RetryInfo. They are
// nil and 0 if absent.
func errorInfo(err error) (found *warifuv1.ErrorInfo, wait time.Duration) {
	var wire *connect.Error
	if !errors.As(err, &wire) {
		return nil, 0
	}
	for _, d := range wire.Details() {
		m, err := connectproto.UnmarshalErrorDetail(d)
		if err != nil {
			continue
		}
		switch m := m.(type) {
		case *warifuv1.ErrorInfo:
			found = m
		case *errdetails.RetryInfo:
			wait = m.GetRetryDelay().AsDuration()
		}
	}
	return found, wait
}

func reasonOf(err error) warifuv1.Reason {
	found, _ := errorInfo(err)
	return found.GetReason()
}

// unprotectedRuns are the claims that got the decision UNPROTECTED.
type unprotectedRuns struct {
	sync.Mutex
	runs map[string]string // attempts by event
}

// During an outage, a FAIL_OPEN consumer gets UNPROTECTED, which lets it run without deduplication.
// The server writes each such run to its journal, a local log, before it responds, so a kill loses
// none. A FAIL_CLOSED consumer gets Unavailable with a retry delay, and so does a FAIL_OPEN one once
// the journal is full. Grants resume when the store is back.
func TestStoreOutageFailsOpenOrClosedByPolicy(t *testing.T) {
	t.Parallel()
	c := newDatabase(t)
	h := journaledHost(t, c.url)
	server := h.start()
	client := server.clientWithKey(newKeyRef(h.key))
	var grantedEarlier op
	poll.Eventually(t, "a claim is granted", func() bool {
		o, err := client.claimNew(failOpenConsumer) // its completion must not fail open
		grantedEarlier = o
		return err == nil
	})
	// First outage: each consumer follows its policy.
	if err := c.database.Kill(); err != nil {
		t.Fatal(err)
	}
	answered := &unprotectedRuns{runs: map[string]string{}}
	var clients sync.WaitGroup
	for range clientCount {
		clients.Go(func() {
			for range soakScaled(10) {
				client.wantUnprotected(t, answered)
				client.wantUnavailable(t, failClosedConsumer)
			}
		})
	}
	clients.Wait()
	client.awaitOpenBreaker(t, server, answered)
	if _, err := client.Complete(t.Context(), grantedEarlier.complete()); err == nil || connect.CodeOf(err) != connect.CodeUnavailable {
		t.Errorf("completion during the outage: %v, want Unavailable", err)
	}
	if err := c.database.Start(); err != nil {
		t.Fatal(err)
	}
	client.awaitProtection(t) // without a restart
	// Second outage: the server is killed, and its journal must have every run.
	if err := c.database.Kill(); err != nil {
		t.Fatal(err)
	}
	client.awaitOpenBreaker(t, server, answered)
	server.mustKill()
	answered.requireInJournal(t, h.journalDir())

	// Third outage, after a restart: the journal fills up.
	if err := c.database.Start(); err != nil {
		t.Fatal(err)
	}
	server = h.start()
	client = server.clientWithKey(newKeyRef(h.key))
	client.awaitProtection(t)
	if err := c.database.Kill(); err != nil {
		t.Fatal(err)
	}
	// Long event IDs fill the journal quickly, and short ones use up the remaining space.
	client.fillJournal(t, answered, strings.Repeat("x", 400))
	client.fillJournal(t, answered, "")
	client.wantUnavailable(t, failOpenConsumer)
	server.Kill()
	answered.requireInJournal(t, h.journalDir())
}

// claimRetryingOverload resends a claim while it gets OVERLOADED. That is common here, because
// each call waits for the store and the server then admits few.
func (client *tenantClient) claimRetryingOverload(t *testing.T, o op) (*warifuv1.ClaimResponse, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	for {
		res, err := client.Claim(ctx, &warifuv1.ClaimRequest{Consumer: o.consumer, EventId: o.event, AttemptId: o.attempt})
		if found, wait := errorInfo(err); found.GetReason() != warifuv1.Reason_REASON_OVERLOADED || t.Failed() {
			return res, err
		} else if !found.GetNotApplied() || wait <= 0 {
			return res, fmt.Errorf("OVERLOADED without not_applied or a retry delay: %w", err)
		}
	}
}

// wantUnprotected claims a new event of the FAIL_OPEN consumer, and records the run.
func (client *tenantClient) wantUnprotected(t *testing.T, answered *unprotectedRuns) {
	t.Helper()
	o := op{consumer: failOpenConsumer, event: uuid.New().String(), attempt: uuid.New().String()}
	res, err := client.claimRetryingOverload(t, o)
	if err != nil || res.GetDecision() != warifuv1.Decision_DECISION_UNPROTECTED || res.GetGrant() != nil {
		t.Errorf("FAIL_OPEN claim during the outage = %v, %v; want UNPROTECTED without a grant", res, err)
		return
	}
	answered.Lock()
	defer answered.Unlock()
	answered.runs[o.event] = o.attempt
}

// awaitOpenBreaker requires that the circuit breaker keeps most claims from waiting for a
// store that is down. The other claims are its probes.
func (client *tenantClient) awaitOpenBreaker(t *testing.T, server *process, answered *unprotectedRuns) {
	t.Helper()
	const claims = 21
	skipped := func() float64 {
		_, rest, _ := strings.Cut(server.metrics(), "\nwarifu_breaker_refused_claims_total ")
		var n float64
		_, err := fmt.Sscan(rest, &n)
		noError(t, err)
		return n
	}
	poll.Eventually(t, "most claims skip the store", func() bool {
		before := skipped()
		for range claims {
			client.wantUnprotected(t, answered)
		}
		return skipped()-before > claims/2
	})
}

// awaitProtection waits until the server grants claims again.
func (client *tenantClient) awaitProtection(t *testing.T) {
	t.Helper()
	poll.Eventually(t, "a claim is granted after the outage", func() bool {
		_, err := client.claimNew(failOpenConsumer)
		return err == nil
	})
}

// wantUnavailable requires Unavailable with a retry delay.
func (client *tenantClient) wantUnavailable(t *testing.T, consumer string) {
	t.Helper()
	res, err := client.claimRetryingOverload(t, op{consumer: consumer, event: uuid.New().String(), attempt: uuid.New().String()})
	found, wait := errorInfo(err)
	if connect.CodeOf(err) != connect.CodeUnavailable || found.GetRetryAfter().AsDuration() <= 0 || wait <= 0 {
		t.Errorf("%s during the outage: %v, %v, retry in %v; want Unavailable with a retry delay", consumer, res, err, wait)
	}
}

// fillJournal sends batches, halving their size when runs are refused, until the journal has no
// space for a single run. The event IDs end in suffix.
func (client *tenantClient) fillJournal(t *testing.T, answered *unprotectedRuns, suffix string) {
	t.Helper()
	const batchesMax = 100
	items := 500
	for range batchesMax {
		batch := &warifuv1.BatchClaimRequest{}
		for range items {
			batch.Items = append(batch.Items, &warifuv1.ClaimRequest{Consumer: failOpenConsumer, EventId: uuid.New().String() + suffix, AttemptId: uuid.New().String()})
		}
		res, err := client.BatchClaim(t.Context(), batch)
		if err != nil {
			t.Fatal(err)
		}
		refused := 0
		for i, r := range res.GetResults() {
			switch e := r.GetError(); {
			case e == nil && r.GetClaim().GetDecision() == warifuv1.Decision_DECISION_UNPROTECTED:
				answered.runs[batch.GetItems()[i].GetEventId()] = batch.GetItems()[i].GetAttemptId()
			case e != nil && e.GetInfo().GetRetryAfter().AsDuration() > 0:
				refused++
			default:
				t.Fatalf("item %d = %v, want UNPROTECTED or an error with a retry delay", i, r)
			}
		}
		if refused > 0 && items == 1 {
			t.Logf("the journal was full after %d runs", len(answered.runs))
			return
		}
		if refused > 0 {
			items = max(1, items/2)
		}
	}
	t.Fatalf("the journal is not full after %d batches", batchesMax)
}

// requireInJournal checks that the journal of a killed server has every run.
func (u *unprotectedRuns) requireInJournal(t *testing.T, dir string) {
	t.Helper()
	j, err := journal.New(journal.Config{Dir: dir, Clock: time.Now})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := j.Close(); err != nil {
			t.Error(err)
		}
	}()
	found := map[string]string{}
	for r, err := range j.All(0) {
		if err != nil {
			t.Fatal(err)
		}
		if r.Key.Consumer != failOpenConsumer || r.Key.Tenant != 1 {
			t.Errorf("the journal has a run of the unexpected key %+v", r.Key)
		}
		found[r.Key.EventID] = uuid.UUID(r.Attempt).String()
	}
	missing := 0
	for event, attempt := range u.runs {
		if found[event] != attempt {
			missing++
		}
	}
	if missing > 0 || len(u.runs) == 0 {
		t.Errorf("of %d unprotected runs, %d are missing from the journal of %d; want some runs and none missing", len(u.runs), missing, len(found))
	}
	t.Logf("%d runs were answered; the journal has %d", len(u.runs), len(found))
}
