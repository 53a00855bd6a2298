package server_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storagetest"
)

// restorable is an installation whose tenant has a consumer of each kind.
func restorable(t *testing.T, opts ...option) *installation {
	t.Helper()
	in := install(t, opts...)
	in.tenant("acme", map[string][]string{"acme": {"claim", "read", "resolve"}, "admin": {"admin:tenant"}})
	for name, p := range map[string]*warifuv1.ConsumerPolicy{
		"orders": {}, "open": {OnUnavailable: warifuv1.OnUnavailable_ON_UNAVAILABLE_FAIL_OPEN},
		"forgetful": {OnTooOld: warifuv1.OnTooOld_ON_TOO_OLD_GRANT},
	} {
		p.RedeliveryWindow, p.Retention = durationpb.New(time.Hour), durationpb.New(2*time.Hour)
		if _, err := in.team("admin").PutConsumer(t.Context(), &warifuv1.PutConsumerRequest{Name: name, Policy: p, Change: reason(0)}); err != nil {
			t.Fatal(err)
		}
	}
	return in
}

// mark marks a restore at the store's time.
func (in *installation) mark() *warifuv1.Restore {
	in.t.Helper()
	api := in.platform("platform")
	now, err := api.GetRestore(in.t.Context(), &warifuv1.GetRestoreRequest{})
	if err != nil {
		in.t.Fatal(err)
	}
	res, err := api.MarkRestored(in.t.Context(), &warifuv1.MarkRestoredRequest{Change: reason(now.GetRestore().GetVersion())})
	if err != nil {
		in.t.Fatal(err)
	}
	return res.GetRestore()
}

func (in *installation) accept(version int64) *warifuv1.Restore {
	in.t.Helper()
	res, err := in.platform("platform").AcceptRestore(in.t.Context(), &warifuv1.AcceptRestoreRequest{Change: reason(version)})
	if err != nil {
		in.t.Fatal(err)
	}
	return res.GetRestore()
}

// answered is the decision, or the reason of a refusal.
func answered(t *testing.T, res *warifuv1.ClaimResponse, err error) string {
	t.Helper()
	if err != nil {
		return strings.TrimPrefix(info(t, err).GetReason().String(), "REASON_")
	}
	return strings.TrimPrefix(res.GetDecision().String(), "DECISION_")
}

// known are the ways in which a key is stored when a restore is marked.
var known = map[string]struct {
	make func(in *installation, consumer, event string)
	then time.Duration
}{
	"absent":      {make: func(*installation, string, string) {}},
	"in progress": {make: func(in *installation, c, e string) { in.begin(c, e, attemptA) }},
	"own":         {make: func(in *installation, c, e string) { in.begin(c, e, attemptB) }},
	"lapsed":      {make: func(in *installation, c, e string) { in.begin(c, e, attemptA) }, then: 11 * time.Minute},
	"own lapsed":  {make: func(in *installation, c, e string) { in.begin(c, e, attemptB) }, then: 11 * time.Minute},
	"completed":   {make: func(in *installation, c, e string) { in.finish(c, e, in.begin(c, e, attemptA)) }},
	"expired":     {make: func(in *installation, c, e string) { in.finish(c, e, in.begin(c, e, attemptA)) }, then: 3 * time.Hour},
	"released":    {make: func(in *installation, c, e string) { in.letGo(c, e, in.begin(c, e, attemptA)) }},
	"forgotten": {make: func(in *installation, c, e string) {
		in.finish(c, e, in.begin(c, e, attemptA))
		in.forget(c, e, warifuv1.State_STATE_COMPLETED)
	}},
	"released and forgotten": {make: func(in *installation, c, e string) {
		in.letGo(c, e, in.begin(c, e, attemptA))
		in.forget(c, e, warifuv1.State_STATE_RELEASED)
	}},
	"lapsed and forgotten": {make: func(in *installation, c, e string) {
		in.begin(c, e, attemptA)
		in.clock.Advance(11 * time.Minute)
		in.forget(c, e, warifuv1.State_STATE_IN_PROGRESS)
	}},
}

func (in *installation) letGo(consumer, event string, g *warifuv1.Grant) {
	in.t.Helper()
	_, err := in.client("acme").Release(in.t.Context(), &warifuv1.ReleaseRequest{Consumer: consumer, EventId: event, AttemptId: g.GetAttemptId(), Fence: g.GetFence()})
	if err != nil {
		in.t.Fatal(err)
	}
}

func (in *installation) forget(consumer, event string, state warifuv1.State) {
	in.t.Helper()
	_, err := in.adminClient("acme").ForgetClaim(in.t.Context(), &warifuv1.ForgetClaimRequest{
		Consumer: consumer, EventId: event, Reason: "r", ExpectedState: state, ExpectedFence: in.fence(consumer, event),
	})
	if err != nil {
		in.t.Fatal(err)
	}
}

func (in *installation) begin(consumer, event, attempt string) *warifuv1.Grant {
	in.t.Helper()
	res, err := in.client("acme").Claim(in.t.Context(), &warifuv1.ClaimRequest{
		Consumer: consumer, EventId: event, AttemptId: attempt, Lease: durationpb.New(10 * time.Minute),
	})
	if err != nil || res.GetGrant() == nil {
		in.t.Fatalf("%v, %v", res, err)
	}
	return res.GetGrant()
}

func (in *installation) finish(consumer, event string, g *warifuv1.Grant) {
	in.t.Helper()
	_, err := in.client("acme").Complete(in.t.Context(), &warifuv1.CompleteRequest{
		Consumer: consumer, EventId: event, AttemptId: g.GetAttemptId(), Fence: g.GetFence(), Completion: success("done"),
	})
	if err != nil {
		in.t.Fatal(err)
	}
}

func (in *installation) fence(consumer, event string) int64 {
	in.t.Helper()
	found, err := in.store.Get(in.t.Context(), []claim.Key{{Tenant: 4, Consumer: consumer, EventID: event}})
	if err != nil {
		in.t.Fatal(err)
	}
	return int64(found[0].Record.Fence)
}

// restoredRow is a claim after a restore.
type restoredRow struct {
	stored   []string
	consumer string
	made     time.Duration // from the mark on
	want     [3]string     // never marked, open, accepted
}

func restoredRows() []restoredRow {
	lost, granted := []string{"absent", "expired", "forgotten", "lapsed", "own lapsed", "released"}, []string{"own"}
	same := func(decision string) [3]string { return [3]string{decision, decision, decision} }
	refused, tooOld := [3]string{"GRANTED", "RESTORED", "GRANTED"}, [3]string{"GRANTED", "TOO_OLD", "TOO_OLD"}
	return []restoredRow{
		{lost, "orders", timeless, refused},
		{lost, "orders", -time.Minute, tooOld},
		{lost, "orders", 0, tooOld},
		{lost, "orders", claim.SkewMax, tooOld},
		{lost, "orders", claim.SkewMax + time.Microsecond, same("GRANTED")},
		{lost, "open", timeless, refused},
		{[]string{"absent", "forgotten"}, "undeclared", timeless, refused}, // it expires later
		{lost, "forgetful", timeless, refused},
		{lost, "forgetful", -time.Minute, same("GRANTED")},
		{[]string{"released and forgotten", "lapsed and forgotten"}, "orders", timeless, refused},
		{[]string{"released and forgotten", "lapsed and forgotten"}, "orders", -time.Minute, tooOld},
		{[]string{"in progress"}, "orders", timeless, same("IN_PROGRESS")},
		{[]string{"in progress"}, "orders", -time.Minute, same("IN_PROGRESS")},
		{granted, "orders", timeless, same("GRANTED")},
		{granted, "orders", -time.Minute, same("GRANTED")},
		{[]string{"completed"}, "orders", timeless, same("DUPLICATE")},
		{[]string{"completed"}, "open", -time.Minute, same("DUPLICATE")},
	}
}

const timeless = time.Duration(-1 << 62) // no event time

// TestClaimsAfterARestore: what is completed or held is answered as ever; the rest is granted
// where the event was made after the mark, TOO_OLD where it was made before, and where
// nobody knows, refused until the restore is accepted.
func TestClaimsAfterARestore(t *testing.T) {
	t.Parallel()
	for stored := range known {
		for marked := range 3 {
			t.Run(fmt.Sprintf("%s/%d", stored, marked), func(t *testing.T) {
				t.Parallel()
				in := restorable(t)
				claimAfterRestore(t, in, stored, marked)
			})
		}
	}
}

func claimAfterRestore(t *testing.T, in *installation, stored string, marked int) {
	t.Helper()
	rows := slices.DeleteFunc(restoredRows(), func(r restoredRow) bool { return !slices.Contains(r.stored, stored) })
	for i := range rows {
		known[stored].make(in, rows[i].consumer, fmt.Sprint(i))
	}
	in.clock.Advance(known[stored].then)
	at := in.clock.Now()
	if marked > 0 {
		restore := in.mark()
		if marked > 1 {
			in.accept(restore.GetVersion())
		}
	}
	in.clock.Advance(time.Minute)
	for i, r := range rows {
		m := &warifuv1.ClaimRequest{Consumer: r.consumer, EventId: fmt.Sprint(i), AttemptId: attemptB}
		if r.made != timeless {
			m.EventTime = timestamppb.New(at.Add(r.made))
		}
		res, err := in.client("acme").Claim(t.Context(), m)
		if got := answered(t, res, err); got != r.want[marked] {
			t.Errorf("%s, made %v: %s, want %s (%v)", r.consumer, r.made, got, r.want[marked], err)
		}
		if r.want[marked] == "RESTORED" {
			refusedForRestore(t, in, m, err)
		}
	}
	if len(rows) == 0 {
		t.Errorf("no row is about %s", stored)
	}
}

// A worker's release says nothing about later attempts, whose records the restore may have lost.
func TestOnlyACompletionOrAnOperatorEndsARestoredAttempt(t *testing.T) {
	t.Parallel()
	in := restorable(t)
	done, given, retried := in.begin("orders", "done", attemptA), in.begin("orders", "given", attemptA), in.begin("orders", "retried", attemptA)
	in.mark()
	in.clock.Advance(11 * time.Minute)
	in.finish("orders", "done", done)
	in.letGo("orders", "given", given)
	_, err := in.adminClient("acme").ResolveClaim(t.Context(), &warifuv1.ResolveClaimRequest{
		Consumer: "orders", EventId: "retried", Reason: "r", Resolution: warifuv1.Resolution_RESOLUTION_RETRY,
		ExpectedState: warifuv1.State_STATE_IN_PROGRESS, ExpectedFence: retried.GetFence(),
	})
	if err != nil {
		t.Fatal(err)
	}
	for event, want := range map[string]string{"done": "DUPLICATE", "given": "RESTORED", "retried": "GRANTED"} {
		res, err := in.client("acme").Claim(t.Context(), &warifuv1.ClaimRequest{Consumer: "orders", EventId: event, AttemptId: attemptB})
		if got := answered(t, res, err); got != want {
			t.Errorf("%s: %s, want %s", event, got, want)
		}
	}
}

// refusedForRestore: the refusal says that nothing was applied and when to come back,
// nothing is stored, and it is the same in a batch and with a wait.
func refusedForRestore(t *testing.T, in *installation, m *warifuv1.ClaimRequest, err error) {
	t.Helper()
	if retryInfo(t, err).AsDuration() != 30*time.Second || !info(t, err).GetNotApplied() {
		t.Errorf("%v", err)
	}
	fence := in.fence(m.GetConsumer(), m.GetEventId())
	batch, err := in.client("acme").BatchClaim(t.Context(), &warifuv1.BatchClaimRequest{Items: []*warifuv1.ClaimRequest{
		m, {Consumer: m.GetConsumer(), EventId: m.GetEventId() + " new", AttemptId: attemptB, EventTime: timestamppb.New(in.clock.Now())},
	}})
	if err != nil || batch.GetResults()[0].GetError().GetInfo().GetReason() != warifuv1.Reason_REASON_RESTORED || batch.GetResults()[1].GetClaim() == nil {
		t.Errorf("in a batch: %v, %v", batch, err)
	}
	waits := &warifuv1.ClaimRequest{Consumer: m.GetConsumer(), EventId: m.GetEventId(), AttemptId: m.GetAttemptId(), Wait: durationpb.New(time.Second)}
	_, err = in.client("acme").Claim(t.Context(), waits)
	mustFail(t, err, warifuv1.Reason_REASON_RESTORED)
	if in.fence(m.GetConsumer(), m.GetEventId()) != fence {
		t.Error("something was granted")
	}
	if text := in.metricsText(); !strings.Contains(text, "warifu_restore_open 1") {
		t.Error("no metric says that a restore is open")
	}
}

// TestRestoreIsMarkedOnce: whoever changes the mark has looked at it, a call that is
// sent again changes nothing more, and the audit log has all of it.
func TestRestoreIsMarkedOnce(t *testing.T) {
	t.Parallel()
	in, ctx := restorable(t), t.Context()
	api := in.platform("platform")
	version := func() string {
		res, err := in.client("acme").GetPolicy(ctx, &warifuv1.GetPolicyRequest{Consumer: "orders"})
		if err != nil {
			t.Fatal(err)
		}
		c, err := in.team("admin").GetConsumer(ctx, &warifuv1.GetConsumerRequest{Name: "orders"})
		if err != nil || c.GetConsumer().GetPolicyVersion() != res.GetVersion() {
			t.Errorf("administrators are told of %v, clients of %v, %v", c.GetConsumer().GetPolicyVersion(), res.GetVersion(), err)
		}
		return res.GetVersion()
	}
	if none, err := api.GetRestore(ctx, &warifuv1.GetRestoreRequest{}); err != nil || none.GetRestore() != nil {
		t.Fatalf("%v, %v", none, err)
	}
	_, err := api.AcceptRestore(ctx, &warifuv1.AcceptRestoreRequest{Change: reason(1)})
	mustFail(t, err, warifuv1.Reason_REASON_PRECONDITION)
	versions := []string{version()}
	ask := &warifuv1.MarkRestoredRequest{
		At: timestamppb.New(in.clock.Now().Add(time.Minute)), RestoredTo: timestamppb.New(in.clock.Now().Add(-time.Hour)),
		Change: &warifuv1.Change{Reason: "disk", ChangeId: uuid.NewString()},
	}
	first, err := api.MarkRestored(ctx, ask)
	r := first.GetRestore()
	if err != nil || r.GetState() != warifuv1.RestoreState_RESTORE_STATE_OPEN || !r.GetAt().AsTime().Equal(in.clock.Now().Add(time.Minute)) ||
		!r.GetRestoredTo().AsTime().Equal(in.clock.Now().Add(-time.Hour)) || r.GetReason() != "disk" || r.GetActor() == "" || len(first.GetConsequence().GetNotes()) == 0 {
		t.Fatalf("%v, %v", first, err)
	}
	versions = append(versions, version())
	in.clock.Advance(2 * time.Minute)
	if again, err := api.MarkRestored(ctx, ask); err != nil || again.GetRestore().GetVersion() != r.GetVersion() {
		t.Errorf("sent again: %v, %v", again, err)
	}
	_, err = api.MarkRestored(ctx, &warifuv1.MarkRestoredRequest{Change: reason(0)})
	mustFail(t, err, warifuv1.Reason_REASON_CONFLICT)
	_, err = api.AcceptRestore(ctx, &warifuv1.AcceptRestoreRequest{Change: reason(r.GetVersion() + 1)})
	mustFail(t, err, warifuv1.Reason_REASON_CONFLICT)
	dry := reason(r.GetVersion())
	dry.DryRun = true
	if seen, err := api.AcceptRestore(ctx, &warifuv1.AcceptRestoreRequest{Change: dry}); err != nil || len(seen.GetConsequence().GetNotes()) == 0 || version() != versions[1] {
		t.Errorf("dry run: %v, %v", seen, err)
	}
	for range 2 { // the second is a resend
		done := in.accept(r.GetVersion())
		if done.GetState() != warifuv1.RestoreState_RESTORE_STATE_ACCEPTED || !done.GetAt().AsTime().Equal(r.GetAt().AsTime()) || done.GetAcceptReason() != "a test" {
			t.Errorf("%v", done)
		}
	}
	versions = append(versions, version())
	if last := in.mark(); last.GetState() != warifuv1.RestoreState_RESTORE_STATE_OPEN || !last.GetAt().AsTime().Equal(in.clock.Now()) || last.GetAcceptedAt() != nil {
		t.Errorf("marked again: %v", last)
	}
	versions = append(versions, version())
	for i, v := range versions {
		for _, w := range versions[:i] {
			if v == w {
				t.Errorf("versions of the policy: %v", versions)
			}
		}
	}
	in.restoreLog("restore.mark", "restore.accept", "restore.mark")
}

// restoreLog demands what the audit log has about restores, newest first.
func (in *installation) restoreLog(want ...string) {
	in.t.Helper()
	page, err := in.rows.Audit(in.t.Context(), registry.AuditQuery{Scope: registry.Platform(), Limit: registry.PageMax})
	if err != nil {
		in.t.Fatal(err)
	}
	var got []string
	for _, e := range page.Entries {
		if e.Target == "restore" {
			got = append(got, e.Action)
			if e.Tenant != 0 || e.Actor == "" || e.Reason == "" || len(e.After) == 0 {
				in.t.Errorf("%+v", e)
			}
		}
	}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		in.t.Errorf("in the log: %v, want %v", got, want)
	}
}

func TestRefusedMarks(t *testing.T) {
	t.Parallel()
	in := restorable(t)
	now := in.clock.Now()
	for name, c := range map[string]struct {
		m  *warifuv1.MarkRestoredRequest
		ok bool
	}{
		"at once":                     {&warifuv1.MarkRestoredRequest{At: timestamppb.New(now)}, true},
		"earlier than now":            {&warifuv1.MarkRestoredRequest{At: timestamppb.New(now.Add(-time.Microsecond))}, false},
		"an hour ahead":               {&warifuv1.MarkRestoredRequest{At: timestamppb.New(now.Add(time.Hour))}, true},
		"more than an hour ahead":     {&warifuv1.MarkRestoredRequest{At: timestamppb.New(now.Add(time.Hour + time.Microsecond))}, false},
		"no time":                     {&warifuv1.MarkRestoredRequest{At: &timestamppb.Timestamp{Seconds: 1 << 40}}, false},
		"a backup of now":             {&warifuv1.MarkRestoredRequest{RestoredTo: timestamppb.New(now)}, true},
		"a backup of the future":      {&warifuv1.MarkRestoredRequest{RestoredTo: timestamppb.New(now.Add(time.Microsecond))}, false},
		"a backup of before the time": {&warifuv1.MarkRestoredRequest{RestoredTo: timestamppb.New(time.Unix(0, 0))}, false},
	} {
		c.m.Change = &warifuv1.Change{Reason: "r", DryRun: true}
		_, err := in.platform("platform").MarkRestored(t.Context(), c.m)
		if c.ok && err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if !c.ok {
			mustFail(t, err, warifuv1.Reason_REASON_INVALID_FIELD)
		}
	}
	_, err := in.platform("platform").MarkRestored(t.Context(), &warifuv1.MarkRestoredRequest{Change: &warifuv1.Change{}})
	mustFail(t, err, warifuv1.Reason_REASON_INVALID_FIELD)
	_, err = in.platform("platform").AcceptRestore(t.Context(), &warifuv1.AcceptRestoreRequest{Change: reason(0)})
	mustFail(t, err, warifuv1.Reason_REASON_INVALID_FIELD)
	_, err = in.platform("admin").MarkRestored(t.Context(), &warifuv1.MarkRestoredRequest{Change: reason(0)})
	mustFail(t, err, warifuv1.Reason_REASON_PERMISSION_DENIED)
	if in.dir.Table().Restored() != (tenant.Restored{}) {
		t.Error("something is marked")
	}
}

// TestOpenMarkAndAStoreThatIsAway: that the store cannot answer is another matter, and
// is opened where the policy says so.
func TestOpenMarkAndAStoreThatIsAway(t *testing.T) {
	t.Parallel()
	in := restorable(t)
	in.mark()
	ask := func() string {
		res, err := in.client("acme").Claim(t.Context(), &warifuv1.ClaimRequest{Consumer: "open", EventId: "e", AttemptId: attemptB})
		return answered(t, res, err)
	}
	if got := ask(); got != "RESTORED" {
		t.Errorf("the store answers: %s", got)
	}
	in.failing(failAll(storage.ErrUnavailable))
	if got := ask(); got != "UNPROTECTED" {
		t.Errorf("the store is away: %s", got)
	}
	in.failing(func(context.Context, storagetest.Call) storagetest.Fault { return storagetest.Fault{} })
}

// TestRunsOfBeforeARestore: an unprotected run of before the mark whose record is not
// there may have been settled and lost, and a later one was not.
func TestRunsOfBeforeARestore(t *testing.T) {
	t.Parallel()
	in := restorable(t)
	in.clock.Advance(time.Minute)
	at := in.mark().GetAt().AsTime()
	in.clock.Advance(time.Minute)
	for event, c := range map[string]struct {
		at   time.Time
		want warifuv1.Settlement
	}{"at": {at, cannotTell}, "after": {at.Add(time.Microsecond), recorded}} {
		item := run(event, attemptA, func(m *warifuv1.ReconcileItem) { m.RanAt = timestamppb.New(c.at) })
		if got := in.reconcile("acme", item)[0].GetSettlement(); got != c.want {
			t.Errorf("%s: %v", event, got)
		}
	}
}
