package reliability_test

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"uuid"

	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/internal/subprocess"
	"github.com/warifu/warifu/internal/testbinary"
	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/shared/poll"
	"github.com/warifu/warifu/storage/registry"
)

// launchWithHome starts a server as a user would, whose only state directory is in home.
func (h *host) launchWithHome(home string) *process {
	h.t.Helper()
	testbinary.Track(h.t)
	cmd := subprocess.Command(currentProgram, "serve", "--config", h.configPath())
	cmd.Dir, cmd.Env = h.t.TempDir(), subprocess.Environ("STATE_DIRECTORY=", "XDG_STATE_HOME=", "HOME="+home)
	return &process{Process: subprocess.MustStart(h.t, cmd), t: h.t, key: h.key}
}

func (h *host) startWithHome(home string) *process {
	h.t.Helper()
	p := h.launchWithHome(home)
	p.url = "http://" + p.MustAwaitOutput(h.t, readyLog+`.*?"listen":"([^"]+)"`)
	return p
}

// unprotectedEvents returns the result of each event in `warifu findings unprotected`.
func (x terminal) unprotectedEvents(args ...string) map[string]string {
	x.t.Helper()
	var runs []struct {
		EventID string `json:"event_id"`
		Result  string
	}
	x.runJSON(&runs, append([]string{"findings", "unprotected"}, args...)...)
	results := map[string]string{}
	for _, r := range runs {
		results[r.EventID] = r.Result
	}
	if len(results) != len(runs) {
		x.t.Errorf("%d runs of %d events are listed, want one run each", len(runs), len(results))
	}
	return results
}

func (x terminal) wantUnprotectedEvents(want map[string]string, args ...string) {
	x.t.Helper()
	got := x.unprotectedEvents(args...)
	for event, result := range want {
		if got[event] != result {
			x.t.Fatalf("%v: %s is listed as %q, want %q", args, event, got[event], result)
		}
	}
	if len(got) != len(want) {
		x.t.Fatalf("%v: %d events are listed, want %d", args, len(got), len(want))
	}
}

// claimAll claims events in one batch, until each has the wanted decision.
func (client *tenantClient) claimAll(events []string, want warifuv1.Decision) {
	client.t.Helper()
	batch := &warifuv1.BatchClaimRequest{}
	for _, event := range events {
		batch.Items = append(batch.Items, &warifuv1.ClaimRequest{Consumer: failOpenConsumer, EventId: event, AttemptId: uuid.New().String()})
	}
	poll.Eventually(client.t, "every decision is "+want.String(), func() bool {
		res, err := client.BatchClaim(client.t.Context(), batch)
		for _, r := range res.GetResults() {
			if r.GetClaim().GetDecision() != want {
				return false
			}
		}
		return err == nil
	})
}

func eventNames(prefix string, n int) (events []string) {
	for i := range n {
		events = append(events, fmt.Sprint(prefix, i))
	}
	return events
}

// Two servers on one machine have no journal settings. Workers run events while PostgreSQL is down,
// and never report them. Both servers are killed before the database returns.
func TestEveryUnprotectedRunIsListedWithDefaultSettings(t *testing.T) {
	t.Parallel()
	c, home := newDatabase(t), t.TempDir()
	inst := newInstallation(t, c.url, 1)
	admin := inst.bootstrapAndStart()[0]
	keys := map[string]string{}
	for _, tenant := range []string{"acme", "globex"} {
		inst.change("tenants", "create", tenant)
		inst.change("consumers", "put", failOpenConsumer, "--tenant", tenant, "--on-unavailable", "FAIL_OPEN")
		keys[tenant] = inst.issueKey("create", "--tenant", tenant, "--scope", "claim,read").Secret
	}
	globexAdmin := inst.issueKey("create", "--tenant", "globex", "--scope", "admin:tenant").Secret
	h := inst.hosts[0]
	h.key = keys["acme"]
	startBoth := func() []*process { return []*process{h.startWithHome(home), h.startWithHome(home)} }
	servers := startBoth()
	worker, err := warifu.New(servers[0].url, warifu.WithAPIKey(h.key))
	noError(t, err)
	t.Cleanup(func() { _ = worker.Close() }) // its server is gone, so it cannot report its runs
	succeed := func(context.Context, warifu.Grant) (warifu.Completion, error) { return warifu.Completion{}, nil }
	_, err = worker.Do(t.Context(), warifu.Event{Consumer: failOpenConsumer, ID: "protected"}, succeed)
	noError(t, err)

	noError(t, c.database.Kill())
	want := map[string]string{}
	for _, event := range eventNames("sdk-", 74) {
		res, err := worker.Do(t.Context(), warifu.Event{Consumer: failOpenConsumer, ID: event}, succeed)
		if err != nil || !res.Unprotected {
			t.Fatalf("Do during the outage = %+v, %v; want an unprotected run", res, err)
		}
		want[event] = "UNKNOWN_RUN"
	}
	for batch := range 6 { // more than one page of the list holds
		events := eventNames(fmt.Sprint("batch-", batch, "-"), 500)
		servers[1].clientWithKey(newKeyRef(h.key)).claimAll(events, warifuv1.Decision_DECISION_UNPROTECTED)
		for _, event := range events {
			want[event] = "UNKNOWN_RUN"
		}
	}
	servers[1].clientWithKey(newKeyRef(keys["globex"])).claimAll([]string{"theirs"}, warifuv1.Decision_DECISION_UNPROTECTED)
	for _, s := range servers {
		s.mustKill()
	}

	noError(t, c.database.Start())
	servers = startBoth()
	acme := admin.clientWithKey(newKeyRef(h.key))
	acme.awaitProtection(t)
	redeliver := func(event string) {
		acme.claimAll([]string{event}, warifuv1.Decision_DECISION_GRANTED)
		want[event] = "MAY_RUN_TWICE"
	}
	redeliver("sdk-0")
	for _, s := range servers {
		s.mustStop() // which ends the grace period
	}
	redeliver("sdk-1")
	inst.wantUnprotectedEvents(want, "--tenant", "acme")
	if open := inst.run("findings", "list", "--state", "OPEN"); !strings.Contains(string(open), "reconcile.may_run_twice") {
		t.Errorf("no open finding reports the repeat:\n%s", open)
	}

	t.Log("a tenant sees only its own runs")
	globex := terminal{t: t, program: currentProgram, home: t.TempDir(), env: []string{"WARIFU_URL=" + admin.url, "WARIFU_API_KEY=" + globexAdmin}}
	globex.wantUnprotectedEvents(map[string]string{"theirs": "UNKNOWN_RUN"})

	t.Log("clients' reports are listed, also beyond the limit on open findings")
	for _, event := range eventNames("unsure-", registry.PageMax) {
		want[event] = "UNKNOWN_RUN"
	}
	acme.report(eventNames("unsure-", registry.PageMax), warifuv1.Evidence_EVIDENCE_MAY_HAVE_RUN)
	acme.report([]string{"reported", "protected"}, warifuv1.Evidence_EVIDENCE_RAN)
	maps.Copy(want, map[string]string{"reported": "RECORDED", "protected": "RAN_TWICE"})
	inst.wantUnprotectedEvents(want, "--tenant", "acme")

	t.Log("an erased event leaves the list")
	inst.change("claims", "erase", failOpenConsumer, "batch-3-250", "--tenant", "acme")
	delete(want, "batch-3-250")
	inst.wantUnprotectedEvents(want, "--tenant", "acme")
}

// A frozen database makes the SDK's first try time out, because store_timeout is just as long.
// The server must still learn of each run.
func TestRunsAreJournaledWhileTheDatabaseIsFrozen(t *testing.T) {
	t.Parallel()
	c := newDatabase(t)
	inst := newInstallation(t, c.url, 1)
	server := inst.bootstrapAndStart()[0]
	inst.change("tenants", "create", "acme")
	inst.change("consumers", "put", failOpenConsumer, "--tenant", "acme", "--on-unavailable", "FAIL_OPEN")
	worker, err := warifu.New(server.url, warifu.WithAPIKey(inst.issueKey("create", "--tenant", "acme", "--scope", "claim,read").Secret))
	noError(t, err)
	t.Cleanup(func() { _ = worker.Close() }) // its server is gone, so it cannot report its runs
	succeed := func(context.Context, warifu.Grant) (warifu.Completion, error) { return warifu.Completion{}, nil }
	_, err = worker.Do(t.Context(), warifu.Event{Consumer: failOpenConsumer, ID: "protected"}, succeed)
	noError(t, err)

	noError(t, c.database.Pause())
	var handlers sync.WaitGroup
	events := eventNames("event-", 64)
	for _, event := range events {
		handlers.Go(func() {
			for t.Context().Err() == nil { // as a broker redelivers
				if res, _ := worker.Do(t.Context(), warifu.Event{Consumer: failOpenConsumer, ID: event}, succeed); res.Unprotected {
					return
				}
			}
		})
	}
	handlers.Wait()
	server.mustKill()
	noError(t, c.database.Resume())

	inst.hosts[0].start().mustStop()
	inst.env = []string{"WARIFU_URL=" + inst.hosts[0].start().url, "WARIFU_API_KEY=" + inst.adminKey}
	if listed := inst.unprotectedEvents(); len(listed) != len(events) {
		t.Errorf("%d events are listed, want %d", len(listed), len(events))
	}
}

// report sends one unprotected run of each event, as a client that could reach no server does.
func (client *tenantClient) report(events []string, evidence warifuv1.Evidence) {
	client.t.Helper()
	req := &warifuv1.ReconcileRequest{}
	for _, event := range events {
		item := &warifuv1.ReconcileItem{Consumer: failOpenConsumer, EventId: event, AttemptId: uuid.New().String(), Evidence: evidence, RanAt: timestamppb.Now()}
		if evidence == warifuv1.Evidence_EVIDENCE_RAN {
			item.Completion = &warifuv1.Completion{Outcome: warifuv1.Outcome_OUTCOME_SUCCEEDED}
		}
		req.Items = append(req.Items, item)
	}
	poll.Eventually(client.t, "every run is reconciled", func() bool {
		res, err := client.Reconcile(client.t.Context(), req)
		for _, r := range res.GetResults() {
			if r.GetError() != nil {
				return false
			}
		}
		return err == nil
	})
}

// The tenant is defined in the configuration file, so the platform holds its findings.
func TestRunningServerReconcilesTheJournalOfAKilledOne(t *testing.T) {
	t.Parallel()
	c := newDatabase(t)
	inst := newInstallation(t, c.url, 0)
	h := journaledHost(t, c.url)
	h.set("journal_grace", "1s")
	inst.hosts = []*host{h}
	survivor := inst.bootstrapAndStart()[0]
	doomed := h.start()
	noError(t, c.database.Kill())
	doomed.clientWithKey(newKeyRef(h.key)).claimAll([]string{"a", "b"}, warifuv1.Decision_DECISION_UNPROTECTED)
	doomed.mustKill()
	noError(t, c.database.Start())
	survivor.clientWithKey(newKeyRef(h.key)).awaitProtection(t)
	poll.Eventually(t, "both runs are listed", func() bool { return len(inst.unprotectedEvents()) == 2 })

	inst.change("claims", "erase", failOpenConsumer, "a", "--tenant", "shop")
	inst.wantUnprotectedEvents(map[string]string{"b": "UNKNOWN_RUN"})
}

func TestServerDoesNotStartWithoutItsJournal(t *testing.T) {
	t.Parallel()
	home := t.TempDir()
	noError(t, os.WriteFile(filepath.Join(home, ".local"), nil, 0o600)) // root can write to any directory
	p := newInstallation(t, newDatabase(t).url, 1).hosts[0].launchWithHome(home)
	if code := p.MustAwaitExit(t); code == 0 || !strings.Contains(p.Tail(), filepath.Join(home, ".local/state/warifu/journals")) {
		t.Errorf("exit code = %d, want a failure that names the directory\n%s", code, p.Tail())
	}
}
