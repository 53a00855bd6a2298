package simulation

import (
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/storage/claim"
)

// The judge checks a simulation's ledger. If it allowed too much, every seed would pass. Each case starts
// from two successful runs of one event on different workers, at 100-110 s and 200-210 s. That is a
// repeated effect. The case applies its changes, and names the only rule that must then be violated.
//
// A worker that can reach a server has 20 s to store a completion. The default policy allows a takeover
// after a lease expires. HOLD does not, and leaves the event in doubt until an operator resolves it.
// Records are retained for 48 h, and a failing message is retried for 1 h.
func TestJudgeReportsOnlyViolationsThatNoFaultExcuses(t *testing.T) {
	const s = time.Second
	servers, otherWorker := []*host{{}}, []*host{{service: &service{}}}
	type change func(*ledger, *history)
	// A survivable fault, such as one frozen server of several, excuses nothing by itself.
	fault := func(from, to time.Duration, hosts []*host, level severity) change {
		return func(l *ledger, _ *history) {
			l.faults = append(l.faults, &faultSpan{span{from, to}, hosts, level, false})
		}
	}
	downtime := func(from, to time.Duration) change {
		return func(l *ledger, _ *history) {
			l.faults = append(l.faults, &faultSpan{span{from, to}, servers, outage, true})
		}
	}
	firstRunEnds := func(o outcome) change { return func(_ *ledger, h *history) { h.runs[0].outcome = o } }
	firstWorkerExits := func(at time.Duration) change { return func(l *ledger, h *history) { l.exits[h.runs[0].process] = at } }
	withPolicy := func(p policy) change { return func(l *ledger, h *history) { l.policies[h.service][0].policy = p } }
	deadLettered := func(r consumer.Reason) change {
		return func(_ *ledger, h *history) { h.runs, h.deadLetters = nil, []deadLetter{{reason: r}} }
	}
	// The policy changes to HOLD at -50 s. A record keeps the policy of its first claim.
	switchedToHold := func(firstClaim time.Duration) change {
		return func(l *ledger, h *history) {
			l.policies[h.service] = []*policySpan{{span{-never, -50 * s}, policy{}}, {span{-50 * s, never}, policy{hold: true}}}
			h.records = []recordState{{at: firstClaim, first: true}}
		}
	}
	// The handler fails n times within d, and the message then becomes a dead letter.
	fails := func(n int, d time.Duration) change {
		return func(_ *ledger, h *history) {
			h.runs = nil
			for i := range n {
				at := d * time.Duration(i) / time.Duration(n-1)
				h.runs = append(h.runs, &run{span: span{at, at}, history: h, process: &process{}, outcome: failed})
			}
			h.deadLetters = []deadLetter{{at: d, reason: consumer.ReasonHandlerFailed}}
		}
	}
	// The operator finds the first run's grant in doubt at 300 s.
	inDoubt := func(_ *ledger, h *history) {
		h.records, h.doubts = []recordState{{at: 100 * s, fence: 1, holder: h.runs[0].process}}, []doubt{{at: 300 * s, fence: 1}}
		h.runs = h.runs[:1]
	}
	// The first run belongs to another grant, so the grant in doubt was never used.
	neverRan := func(_ *ledger, h *history) { h.runs[0].fence = 2 }
	losesLease := func(_ *ledger, h *history) { h.runs[0].leaseLost = 108 * s }
	// The second run comes age after the first, with a new record or with the old one.
	expires := func(age time.Duration, recreated bool) change {
		return func(l *ledger, h *history) {
			h.runs[1].started, h.records = l.start.Add(age), []recordState{{at: 200 * s, fence: 2, first: recreated}}
		}
	}
	// An earlier message with the same order key runs only at 150 s. It leaves the queue at leftOrder.
	hasPredecessor := func(leftOrder time.Duration) change {
		return func(l *ledger, h *history) {
			h.key = "k"
			earlier := &history{event: &event{service: h.service, key: "k", sentAt: []time.Duration{-s}}, leftOrder: leftOrder}
			earlier.runs = []*run{{span: span{150 * s, 151 * s}, process: h.runs[0].process, effect: true}}
			l.histories = append(l.histories, earlier)
		}
	}
	// Before the second run, a worker looks up whether the effect happened. It must first wait for
	// recoveryDelay after the lease, so only an effect that appears later than that may be missed.
	recovered := func(a lookupResult, visibleAfterLease time.Duration) change {
		return func(l *ledger, h *history) {
			h.service.recovers, h.lookups = true, []lookup{{190 * s, a}}
			h.leaseEnds[1], h.runs[0].visible = l.start, l.start.Add(visibleAfterLease)
		}
	}
	singleRun := func(_ *ledger, h *history) { h.runs = h.runs[:1] }
	hold, failOpen := withPolicy(policy{hold: true}), withPolicy(policy{failOpen: true})
	// The first run is unprotected: it had no grant. Its worker keeps it in a journal, in memory unless
	// fileJournal is set, and reports it at 250 s. The server must then raise a finding about the repeat.
	failsOpen := func(_ *ledger, h *history) {
		h.runs[0].fence, h.runs[0].unprotected = 0, true
		h.runs[0].reconciled = 250 * s
	}
	unprotected := func(l *ledger, h *history) { failsOpen(l, h); fault(90*s, 99*s, servers, outage)(l, h) }
	// The second run fails open while the first still has its lease. Its claim arrives later, and is granted.
	grantedLate := func(at time.Duration) change {
		return func(_ *ledger, h *history) {
			h.runs[1].span, h.runs[1].unprotected, h.runs[1].reconciled = span{112 * s, 113 * s}, true, at
			h.records = []recordState{{at: at, fence: 2}}
		}
	}
	unreconciled := func(_ *ledger, h *history) { h.runs[0].reconciled = never }
	finding := func(_ *ledger, h *history) { h.findings = []string{h.runs[0].attempt} }
	otherFinding := func(_ *ledger, h *history) { h.findings = []string{"other"} }
	fileJournal := func(_ *ledger, h *history) { h.service.fileJournal = true }
	sameHost := func(_ *ledger, h *history) { h.runs[1].process.host = h.runs[0].process.host }
	completed := func(_ *ledger, h *history) { h.records = []recordState{{fence: 1, state: claim.Completed}} }
	// An observing worker runs the handler without a grant, and must report the run afterwards.
	observed := func(i int) change {
		return func(_ *ledger, h *history) { h.runs[i].fence, h.runs[i].observed = 0, true }
	}
	withRecords := func(states ...recordState) change { return func(_ *ledger, h *history) { h.records = states } }
	regranted := recordState{at: 200 * s, fence: 2, state: claim.InProgress}
	restarts := func(l *ledger, h *history) { l.starts[&process{host: h.runs[0].process.host}] = 115 * s }
	renamed := func(_ *ledger, h *history) { h.runs[1].process.consumer = "alias" }
	withCallStyle := func(style callStyle) change { return func(_ *ledger, h *history) { h.style = style } }
	sameProcess := func(_ *ledger, h *history) { h.runs[1].process = h.runs[0].process }
	fullStore := func(l *ledger, _ *history) { l.storeFull = []span{{100 * s, 190 * s}} }
	observerHolds := withRecords(recordState{fence: 1, state: claim.InProgress, holder: &process{deployment: deployment{observes: true}}})
	longOutage := fault(112*s, 195*s, servers, outage)

	// The rule "unattended" is violated if a person is needed without cause, and "available" if a
	// lease or the protection is lost without an outage.
	for name, c := range map[string]struct {
		want    rule // empty: allowed
		changes []change
	}{
		"repeat without a cause":                         {noRepeat, nil},
		"handler failure":                                {"", []change{firstRunEnds(failed)}},
		"crash before the completion":                    {"", []change{firstWorkerExits(111 * s)}},
		"crash after time to complete":                   {noRepeat, []change{firstWorkerExits(115 * s)}},
		"crash after a broken connection":                {"", []change{firstWorkerExits(115 * s), fault(109*s, 109*s, servers, survivable)}},
		"crash long after the run":                       {noRepeat, []change{firstWorkerExits(190 * s)}},
		"outage until the takeover":                      {"", []change{fault(105*s, 195*s, servers, outage)}},
		"downtime until the takeover":                    {noRepeat, []change{downtime(105*s, 195*s)}},
		"downtime that cancelled the handler":            {"", []change{firstRunEnds(interrupted), downtime(105*s, 195*s)}},
		"downtime and a network outage":                  {"", []change{downtime(105*s, 150*s), fault(150*s, 195*s, servers, outage)}},
		"doubt during downtime":                          {unattended, []change{inDoubt, downtime(105*s, 290*s)}},
		"outage that ended in time":                      {noRepeat, []change{fault(105*s, 150*s, servers, outage)}},
		"outage of another worker":                       {noRepeat, []change{fault(105*s, 195*s, otherWorker, outage)}},
		"outage after the completion":                    {noRepeat, []change{completed, fault(105*s, 195*s, servers, outage)}},
		"one frozen server":                              {noRepeat, []change{firstRunEnds(interrupted), fault(105*s, 195*s, servers, survivable)}},
		"HOLD":                                           {noRepeat, []change{hold, firstRunEnds(failed)}},
		"HOLD set before the first claim":                {noRepeat, []change{switchedToHold(50 * s), firstRunEnds(failed)}},
		"HOLD set after the first claim":                 {"", []change{switchedToHold(-100 * s), firstRunEnds(failed)}},
		"HOLD and a retry by the operator":               {"", []change{hold, func(_ *ledger, h *history) { h.retried = []int64{1} }}},
		"effect appeared after the recovery delay":       {"", []change{recovered(effectMissing, recoveryDelay+s)}},
		"effect appeared within the recovery delay":      {noRepeat, []change{recovered(effectMissing, recoveryDelay)}},
		"rerun after a failed lookup":                    {noRepeat, []change{recovered(lookupFailed, recoveryDelay+s)}},
		"unprotected, FAIL_CLOSED":                       {noRepeat, []change{unprotected, finding}},
		"unprotected with a finding":                     {"", []change{failOpen, unprotected, finding}},
		"unprotected without a finding":                  {noRepeat, []change{failOpen, unprotected}},
		"delayed claim granted after the lease":          {"", []change{failOpen, grantedLate(400 * s), fault(105*s, 400*s, servers, outage)}},
		"delayed claim granted long after an outage":     {noRepeat, []change{failOpen, grantedLate(450 * s), fault(105*s, 400*s, servers, outage)}},
		"memory journal and a crash":                     {"", []change{failOpen, unprotected, unreconciled, firstWorkerExits(130 * s)}},
		"file journal and a crash":                       {noRepeat, []change{failOpen, unprotected, fileJournal, firstWorkerExits(150 * s)}},
		"rerun although the host's journal has the run":  {noRepeat, []change{failOpen, unprotected, fileJournal, sameHost, finding}},
		"decreasing fencing tokens":                      {fenceOrder, []change{func(_ *ledger, h *history) { h.runs, h.records = h.runs[:1], []recordState{{fence: 2}, {fence: 1}} }}},
		"no effect":                                      {noLoss, []change{func(_ *ledger, h *history) { h.runs = nil }}},
		"still queued":                                   {progress, []change{func(_ *ledger, h *history) { h.runs, h.unsettled = nil, 1 }}},
		"healthy but dead-lettered":                      {unattended, []change{deadLettered(consumer.ReasonHandlerFailed)}},
		"dead letter after the retry period":             {"", []change{fails(maxAttempts, time.Hour)}},
		"dead letter after too few failures":             {unattended, []change{fails(maxAttempts-1, time.Hour)}},
		"dead letter within the retry period":            {unattended, []change{fails(maxAttempts, 59*time.Minute)}},
		"crash dead letter without a crash":              {unattended, []change{deadLettered(consumer.ReasonCrashed)}},
		"doubt after a success":                          {unattended, []change{inDoubt}},
		"doubt after a failure":                          {"", []change{inDoubt, firstRunEnds(failed)}},
		"doubt after a crash":                            {"", []change{inDoubt, firstWorkerExits(111 * s)}},
		"doubt after a late crash":                       {unattended, []change{inDoubt, firstWorkerExits(200 * s)}},
		"doubt during an outage":                         {"", []change{inDoubt, fault(105*s, 290*s, servers, outage)}},
		"doubt after an outage":                          {unattended, []change{inDoubt, fault(105*s, 200*s, servers, outage)}},
		"doubt about an unused grant":                    {unattended, []change{inDoubt, neverRan, fault(99*s, 112*s, servers, outage)}},
		"lease lost in an outage":                        {"", []change{singleRun, losesLease, fault(90*s, 100*s, servers, outage)}},
		"lease lost after an outage":                     {available, []change{singleRun, losesLease, fault(50*s, 90*s, servers, outage)}},
		"lease lost in a 2 s outage":                     {available, []change{singleRun, losesLease, fault(95*s, 97*s, servers, outage)}},
		"fails open with one frozen server":              {available, []change{singleRun, failsOpen, fault(90*s, 120*s, servers, survivable)}},
		"finding about another run":                      {noRepeat, []change{failOpen, unprotected, otherFinding}},
		"expired record":                                 {"", []change{expires(48*time.Hour, true)}},
		"expired within retention":                       {noRepeat, []change{expires(30*time.Hour, true)}},
		"old record taken over":                          {noRepeat, []change{expires(48*time.Hour, false)}},
		"overtook its predecessor":                       {keyOrder, []change{singleRun, hasPredecessor(never)}},
		"overtook a predecessor that had left the queue": {"", []change{singleRun, hasPredecessor(50 * s)}},
		"delayed by bad messages":                        {isolation, []change{singleRun, func(_ *ledger, h *history) { h.prompt = true }}},
		"stalled without a log line":                     {noSilence, []change{singleRun, func(_ *ledger, h *history) { h.service.entry, h.runs[0].to = viaQueue, 200*s }}},
		"new message dead-lettered as too old":           {unattended, []change{deadLettered(consumer.ReasonTooOld)}},

		"repeat under an alias":                            {noRepeat, []change{renamed}},
		"journal has the run under another consumer name":  {"", []change{failOpen, unprotected, fileJournal, sameHost, renamed, finding}},
		"unprotected, never reconciled":                    {reported, []change{singleRun, unprotected, unreconciled}},
		"second run observed":                              {"", []change{completed, observed(1)}},
		"observed, then granted":                           {noRepeat, []change{observed(0), withRecords(regranted)}},
		"observed during an outage":                        {"", []change{observed(0), withRecords(regranted), longOutage}},
		"observed with a full store":                       {"", []change{observed(0), withRecords(regranted), fullStore}},
		"observed and failed":                              {"", []change{observed(0), withRecords(regranted), firstRunEnds(failed)}},
		"granted after its report":                         {noRepeat, []change{observed(0), completed, longOutage}},
		"observed while another held it":                   {"", []change{observed(0), withRecords(recordState{at: 90 * s, fence: 1, state: claim.InProgress})}},
		"observed after a release":                         {noRepeat, []change{observed(0), withRecords(recordState{at: 90 * s, fence: 1, state: claim.Released})}},
		"observed, never recorded":                         {reported, []change{singleRun, observed(0)}},
		"observed, with only a finding":                    {"", []change{singleRun, observed(0), finding}},
		"granted after a finding":                          {"", []change{observed(0), withRecords(regranted), finding}},
		"report lost with its process":                     {"", []change{singleRun, observed(0), firstWorkerExits(112 * s), restarts}},
		"report lost from a file journal":                  {reported, []change{singleRun, observed(0), firstWorkerExits(112 * s), restarts, fileJournal}},
		"observer with a lease":                            {reported, []change{singleRun, observerHolds}},
		"Do reran an event whose completion it held":       {noRepeat, []change{sameProcess, longOutage}},
		"Claim holds no completion, so it may rerun":       {"", []change{sameProcess, longOutage, withCallStyle(callStyle{usesClaim: true})}},
		"caller's attempt ID, doubt after a lost response": {"", []change{inDoubt, neverRan, withCallStyle(callStyle{ownID: true}), fault(99*s, 112*s, servers, outage)}},
		"caller's attempt ID, doubt without a fault":       {unattended, []change{inDoubt, neverRan, withCallStyle(callStyle{ownID: true})}},
		"caller's attempt ID, doubt after a success":       {unattended, []change{inDoubt, withCallStyle(callStyle{ownID: true}), fault(99*s, 112*s, servers, outage)}},
	} {
		t.Run(name, func(t *testing.T) {
			svc := &service{window: 24 * time.Hour, retryPeriod: time.Hour}
			l := newLedger(&plan{events: []*event{{service: svc, sentAt: []time.Duration{0}}}}, time.Now)
			l.policies[svc] = []*policySpan{{span: span{0, never}}}
			l.start = time.Now().Add(-time.Hour)
			h := l.histories[0]
			h.created = l.start
			h.leaseExpiries[1] = 130 * s
			for i, from := range []time.Duration{100 * s, 200 * s} {
				h.runs = append(h.runs, &run{
					span: span{from, from + 10*s}, history: h, process: &process{host: &host{service: svc}},
					fence: int64(i + 1), attempt: strconv.Itoa(i), started: l.start, effect: true, outcome: succeeded, reconciled: never,
				})
			}
			for _, apply := range c.changes {
				apply(l, h)
			}
			wantViolation(t, l, c.want)
		})
	}
}

func wantViolation(t *testing.T, l *ledger, want rule) {
	t.Helper()
	got := l.judge().violations
	if (want == "") != (len(got) == 0) || slices.ContainsFunc(got, func(v violation) bool { return v.rule != want }) {
		t.Errorf("violations = %v, want only the rule %q (empty: none)", got, want)
	}
}
