package server_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
	"uuid"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storagetest"
)

// installForRestore adds the tenant "acme" with three consumers: "orders", "open" (fails
// open) and "forgetful" (grants too-old events). Each has a retention of two hours.
func installForRestore(t *testing.T, opts ...option) *installation {
	t.Helper()
	in := newInstallation(t, opts...)
	in.createTenant("acme", map[string][]string{"acme": {"claim", "read", "resolve"}, "admin": {"admin:tenant"}})
	for name, p := range map[string]*warifuv1.ConsumerPolicy{
		"orders": {}, "open": {OnUnavailable: warifuv1.OnUnavailable_ON_UNAVAILABLE_FAIL_OPEN},
		"forgetful": {OnTooOld: warifuv1.OnTooOld_ON_TOO_OLD_GRANT},
	} {
		p.RedeliveryWindow, p.Retention = durationpb.New(time.Hour), durationpb.New(2*time.Hour)
		if _, err := in.tenantAdmin("admin").PutConsumer(t.Context(), &warifuv1.PutConsumerRequest{Name: name, Policy: p, Change: changeAtVersion(0)}); err != nil {
			t.Fatal(err)
		}
	}
	return in
}

// markRestored sets a restore mark: it records that the store was restored from a backup at its
// current time, and may have lost records. The mark is open until an operator accepts the loss.
func (in *installation) markRestored() *warifuv1.Restore {
	in.t.Helper()
	api := in.platformAdmin("platform")
	now, err := api.GetRestore(in.t.Context(), &warifuv1.GetRestoreRequest{})
	if err != nil {
		in.t.Fatal(err)
	}
	res, err := api.MarkRestored(in.t.Context(), &warifuv1.MarkRestoredRequest{Change: changeAtVersion(now.GetRestore().GetVersion())})
	if err != nil {
		in.t.Fatal(err)
	}
	return res.GetRestore()
}

func (in *installation) acceptRestore(version int64) *warifuv1.Restore {
	in.t.Helper()
	res, err := in.platformAdmin("platform").AcceptRestore(in.t.Context(), &warifuv1.AcceptRestoreRequest{Change: changeAtVersion(version)})
	if err != nil {
		in.t.Fatal(err)
	}
	return res.GetRestore()
}

// decisionOrReason returns a claim's decision, or the reason of its error.
func decisionOrReason(t *testing.T, res *warifuv1.ClaimResponse, err error) string {
	t.Helper()
	if err != nil {
		return strings.TrimPrefix(errorInfo(t, err).GetReason().String(), "REASON_")
	}
	return strings.TrimPrefix(res.GetDecision().String(), "DECISION_")
}

// storedStates are the states of a record when the restore is marked. "own" is held by
// the attempt that claims later, and "lapsed" has an expired lease.
var storedStates = map[string]struct {
	prepare func(in *installation, consumer, event string)
	advance time.Duration
}{
	"absent":      {prepare: func(*installation, string, string) {}},
	"in progress": {prepare: func(in *installation, c, e string) { in.mustStart(c, e, attemptA) }},
	"own":         {prepare: func(in *installation, c, e string) { in.mustStart(c, e, attemptB) }},
	"lapsed":      {prepare: func(in *installation, c, e string) { in.mustStart(c, e, attemptA) }, advance: 11 * time.Minute},
	"own lapsed":  {prepare: func(in *installation, c, e string) { in.mustStart(c, e, attemptB) }, advance: 11 * time.Minute},
	"completed":   {prepare: func(in *installation, c, e string) { in.mustFinish(c, e, in.mustStart(c, e, attemptA)) }},
	"expired":     {prepare: func(in *installation, c, e string) { in.mustFinish(c, e, in.mustStart(c, e, attemptA)) }, advance: 3 * time.Hour},
	"released":    {prepare: func(in *installation, c, e string) { in.mustRelease(c, e, in.mustStart(c, e, attemptA)) }},
	"forgotten": {prepare: func(in *installation, c, e string) {
		in.mustFinish(c, e, in.mustStart(c, e, attemptA))
		in.forget(c, e, warifuv1.State_STATE_COMPLETED)
	}},
	"released and forgotten": {prepare: func(in *installation, c, e string) {
		in.mustRelease(c, e, in.mustStart(c, e, attemptA))
		in.forget(c, e, warifuv1.State_STATE_RELEASED)
	}},
	"lapsed and forgotten": {prepare: func(in *installation, c, e string) {
		in.mustStart(c, e, attemptA)
		in.clock.Advance(11 * time.Minute)
		in.forget(c, e, warifuv1.State_STATE_IN_PROGRESS)
	}},
}

func (in *installation) mustRelease(consumer, event string, g *warifuv1.Grant) {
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

// mustStart claims an event of the tenant "acme" for ten minutes, and requires a grant.
func (in *installation) mustStart(consumer, event, attempt string) *warifuv1.Grant {
	in.t.Helper()
	res, err := in.client("acme").Claim(in.t.Context(), &warifuv1.ClaimRequest{
		Consumer: consumer, EventId: event, AttemptId: attempt, Lease: durationpb.New(10 * time.Minute),
	})
	if err != nil || res.GetGrant() == nil {
		in.t.Fatalf("claim = %v, %v, want a grant", res, err)
	}
	return res.GetGrant()
}

func (in *installation) mustFinish(consumer, event string, g *warifuv1.Grant) {
	in.t.Helper()
	_, err := in.client("acme").Complete(in.t.Context(), &warifuv1.CompleteRequest{
		Consumer: consumer, EventId: event, AttemptId: g.GetAttemptId(), Fence: g.GetFence(), Completion: succeeded("done"),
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
	stored      []string // keys of storedStates
	consumer    string
	eventOffset time.Duration // the event's time, relative to the mark
	want        [3]string     // without a mark, with an open one, and with an accepted one
}

func restoredRows() []restoredRow {
	lost, granted := []string{"absent", "expired", "forgotten", "lapsed", "own lapsed", "released"}, []string{"own"}
	same := func(decision string) [3]string { return [3]string{decision, decision, decision} }
	refused, tooOld := [3]string{"GRANTED", "RESTORED", "GRANTED"}, [3]string{"GRANTED", "TOO_OLD", "TOO_OLD"}
	return []restoredRow{
		{lost, "orders", noEventTime, refused},
		{lost, "orders", -time.Minute, tooOld},
		{lost, "orders", 0, tooOld},
		{lost, "orders", claim.SkewMax, tooOld},
		{lost, "orders", claim.SkewMax + time.Microsecond, same("GRANTED")},
		{lost, "open", noEventTime, refused},
		{[]string{"absent", "forgotten"}, "undeclared", noEventTime, refused}, // it expires later
		{lost, "forgetful", noEventTime, refused},
		{lost, "forgetful", -time.Minute, same("GRANTED")},
		{[]string{"released and forgotten", "lapsed and forgotten"}, "orders", noEventTime, refused},
		{[]string{"released and forgotten", "lapsed and forgotten"}, "orders", -time.Minute, tooOld},
		{[]string{"in progress"}, "orders", noEventTime, same("IN_PROGRESS")},
		{[]string{"in progress"}, "orders", -time.Minute, same("IN_PROGRESS")},
		{granted, "orders", noEventTime, same("GRANTED")},
		{granted, "orders", -time.Minute, same("GRANTED")},
		{[]string{"completed"}, "orders", noEventTime, same("DUPLICATE")},
		{[]string{"completed"}, "open", -time.Minute, same("DUPLICATE")},
	}
}

const noEventTime = time.Duration(-1 << 62)

// Completed and held events are decided as usual. Others are granted if their time is
// after the mark plus SkewMax, the margin for clock error, and are TOO_OLD otherwise.
// Without a time they get RESTORED until an operator accepts the restore. The subtest's
// number indexes restoredRow.want.
func TestRestoreMarkRefusesEventsWhoseRecordMayBeLost(t *testing.T) {
	t.Parallel()
	for stored := range storedStates {
		for marked := range 3 {
			t.Run(fmt.Sprintf("%s/%d", stored, marked), func(t *testing.T) {
				t.Parallel()
				in := installForRestore(t)
				claimAfterRestore(t, in, stored, marked)
			})
		}
	}
}

func claimAfterRestore(t *testing.T, in *installation, stored string, marked int) {
	t.Helper()
	rows := slices.DeleteFunc(restoredRows(), func(r restoredRow) bool { return !slices.Contains(r.stored, stored) })
	for i := range rows {
		storedStates[stored].prepare(in, rows[i].consumer, fmt.Sprint(i))
	}
	in.clock.Advance(storedStates[stored].advance)
	at := in.clock.Now()
	if marked > 0 {
		restore := in.markRestored()
		if marked > 1 {
			in.acceptRestore(restore.GetVersion())
		}
	}
	in.clock.Advance(time.Minute)
	for i, r := range rows {
		m := &warifuv1.ClaimRequest{Consumer: r.consumer, EventId: fmt.Sprint(i), AttemptId: attemptB}
		if r.eventOffset != noEventTime {
			m.EventTime = timestamppb.New(at.Add(r.eventOffset))
		}
		res, err := in.client("acme").Claim(t.Context(), m)
		if got := decisionOrReason(t, res, err); got != r.want[marked] {
			t.Errorf("%s, event offset %v: %s, want %s (%v)", r.consumer, r.eventOffset, got, r.want[marked], err)
		}
		if r.want[marked] == "RESTORED" {
			checkRestoredError(t, in, m, err)
		}
	}
	if len(rows) == 0 {
		t.Errorf("no row covers the state %s", stored)
	}
}

// A worker's release proves nothing about later attempts, whose records the restore may have lost.
func TestOnlyACompletionOrAnOperatorEndsARestoredAttempt(t *testing.T) {
	t.Parallel()
	in := installForRestore(t)
	done, given, retried := in.mustStart("orders", "done", attemptA), in.mustStart("orders", "given", attemptA), in.mustStart("orders", "retried", attemptA)
	in.markRestored()
	in.clock.Advance(11 * time.Minute)
	in.mustFinish("orders", "done", done)
	in.mustRelease("orders", "given", given)
	_, err := in.adminClient("acme").ResolveClaim(t.Context(), &warifuv1.ResolveClaimRequest{
		Consumer: "orders", EventId: "retried", Reason: "r", Resolution: warifuv1.Resolution_RESOLUTION_RETRY,
		ExpectedState: warifuv1.State_STATE_IN_PROGRESS, ExpectedFence: retried.GetFence(),
	})
	if err != nil {
		t.Fatal(err)
	}
	for event, want := range map[string]string{"done": "DUPLICATE", "given": "RESTORED", "retried": "GRANTED"} {
		res, err := in.client("acme").Claim(t.Context(), &warifuv1.ClaimRequest{Consumer: "orders", EventId: event, AttemptId: attemptB})
		if got := decisionOrReason(t, res, err); got != want {
			t.Errorf("%s: %s, want %s", event, got, want)
		}
	}
}

// checkRestoredError requires a retry delay and an unchanged record. The error must be
// the same in a batch and with a wait.
func checkRestoredError(t *testing.T, in *installation, m *warifuv1.ClaimRequest, err error) {
	t.Helper()
	if retryInfo(t, err).AsDuration() != 30*time.Second || !errorInfo(t, err).GetNotApplied() {
		t.Errorf("error = %v, want not applied with a retry delay of 30s", err)
	}
	fence := in.fence(m.GetConsumer(), m.GetEventId())
	batch, err := in.client("acme").BatchClaim(t.Context(), &warifuv1.BatchClaimRequest{Items: []*warifuv1.ClaimRequest{
		m, {Consumer: m.GetConsumer(), EventId: m.GetEventId() + " new", AttemptId: attemptB, EventTime: timestamppb.New(in.clock.Now())},
	}})
	if err != nil || batch.GetResults()[0].GetError().GetInfo().GetReason() != warifuv1.Reason_REASON_RESTORED || batch.GetResults()[1].GetClaim() == nil {
		t.Errorf("batch = %v, %v, want RESTORED for this item and a decision for the new one", batch, err)
	}
	waits := &warifuv1.ClaimRequest{Consumer: m.GetConsumer(), EventId: m.GetEventId(), AttemptId: m.GetAttemptId(), Wait: durationpb.New(time.Second)}
	_, err = in.client("acme").Claim(t.Context(), waits)
	mustFailWith(t, err, warifuv1.Reason_REASON_RESTORED)
	if in.fence(m.GetConsumer(), m.GetEventId()) != fence {
		t.Error("the rejected claim changed the record's fence")
	}
	if text := in.metricsText(); !strings.Contains(text, "warifu_restore_open 1") {
		t.Error("warifu_restore_open is not 1")
	}
}

// Each change needs the mark's current version, and gives policies a new version.
// A resend changes nothing.
func TestRestoreMarkChangesAreVersionedAndAudited(t *testing.T) {
	t.Parallel()
	in, ctx := installForRestore(t), t.Context()
	api := in.platformAdmin("platform")
	version := func() string {
		res, err := in.client("acme").GetPolicy(ctx, &warifuv1.GetPolicyRequest{Consumer: "orders"})
		if err != nil {
			t.Fatal(err)
		}
		c, err := in.tenantAdmin("admin").GetConsumer(ctx, &warifuv1.GetConsumerRequest{Name: "orders"})
		if err != nil || c.GetConsumer().GetPolicyVersion() != res.GetVersion() {
			t.Errorf("policy version = %v in GetConsumer and %v in GetPolicy, %v; want them equal", c.GetConsumer().GetPolicyVersion(), res.GetVersion(), err)
		}
		return res.GetVersion()
	}
	if none, err := api.GetRestore(ctx, &warifuv1.GetRestoreRequest{}); err != nil || none.GetRestore() != nil {
		t.Fatalf("GetRestore before a mark = %v, %v, want none", none, err)
	}
	_, err := api.AcceptRestore(ctx, &warifuv1.AcceptRestoreRequest{Change: changeAtVersion(1)})
	mustFailWith(t, err, warifuv1.Reason_REASON_PRECONDITION)
	versions := []string{version()}
	req := &warifuv1.MarkRestoredRequest{
		At: timestamppb.New(in.clock.Now().Add(time.Minute)), RestoredTo: timestamppb.New(in.clock.Now().Add(-time.Hour)),
		Change: &warifuv1.Change{Reason: "disk", ChangeId: uuid.New().String()},
	}
	first, err := api.MarkRestored(ctx, req)
	r := first.GetRestore()
	if err != nil || r.GetState() != warifuv1.RestoreState_RESTORE_STATE_OPEN || !r.GetAt().AsTime().Equal(in.clock.Now().Add(time.Minute)) ||
		!r.GetRestoredTo().AsTime().Equal(in.clock.Now().Add(-time.Hour)) || r.GetReason() != "disk" || r.GetActor() == "" || len(first.GetConsequence().GetNotes()) == 0 {
		t.Fatalf("MarkRestored = %v, %v, want an open mark with the request's times, reason and actor, and notes", first, err)
	}
	versions = append(versions, version())
	in.clock.Advance(2 * time.Minute)
	if again, err := api.MarkRestored(ctx, req); err != nil || again.GetRestore().GetVersion() != r.GetVersion() {
		t.Errorf("resend = %v, %v, want the same version", again, err)
	}
	_, err = api.MarkRestored(ctx, &warifuv1.MarkRestoredRequest{Change: changeAtVersion(0)})
	mustFailWith(t, err, warifuv1.Reason_REASON_CONFLICT)
	_, err = api.AcceptRestore(ctx, &warifuv1.AcceptRestoreRequest{Change: changeAtVersion(r.GetVersion() + 1)})
	mustFailWith(t, err, warifuv1.Reason_REASON_CONFLICT)
	dry := changeAtVersion(r.GetVersion())
	dry.DryRun = true
	if seen, err := api.AcceptRestore(ctx, &warifuv1.AcceptRestoreRequest{Change: dry}); err != nil || len(seen.GetConsequence().GetNotes()) == 0 || version() != versions[1] {
		t.Errorf("dry run = %v, %v, want notes and no change", seen, err)
	}
	for range 2 { // the second is a resend
		done := in.acceptRestore(r.GetVersion())
		if done.GetState() != warifuv1.RestoreState_RESTORE_STATE_ACCEPTED || !done.GetAt().AsTime().Equal(r.GetAt().AsTime()) || done.GetAcceptReason() != "a test" {
			t.Errorf("mark = %v, want ACCEPTED with its time unchanged and the reason", done)
		}
	}
	versions = append(versions, version())
	if last := in.markRestored(); last.GetState() != warifuv1.RestoreState_RESTORE_STATE_OPEN || !last.GetAt().AsTime().Equal(in.clock.Now()) || last.GetAcceptedAt() != nil {
		t.Errorf("second mark = %v, want a new open one at the current time", last)
	}
	versions = append(versions, version())
	for i, v := range versions {
		for _, w := range versions[:i] {
			if v == w {
				t.Errorf("policy versions = %v, want all different", versions)
			}
		}
	}
	in.wantRestoreAudit("restore.mark", "restore.accept", "restore.mark")
}

// wantRestoreAudit checks the audit log's restore actions, newest first.
func (in *installation) wantRestoreAudit(want ...string) {
	in.t.Helper()
	page, err := in.registryStore.Audit(in.t.Context(), registry.AuditQuery{Scope: registry.Platform(), Limit: registry.PageMax})
	if err != nil {
		in.t.Fatal(err)
	}
	var got []string
	for _, e := range page.Entries {
		if e.Target == "restore" {
			got = append(got, e.Action)
			if e.Tenant != 0 || e.Actor == "" || e.Reason == "" || len(e.After) == 0 {
				in.t.Errorf("entry = %+v, want a platform entry with actor, reason and new state", e)
			}
		}
	}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		in.t.Errorf("audit actions = %v, want %v", got, want)
	}
}

func TestMarkRestoredValidatesItsTimesAndCaller(t *testing.T) {
	t.Parallel()
	in := installForRestore(t)
	now := in.clock.Now()
	for name, c := range map[string]struct {
		m  *warifuv1.MarkRestoredRequest
		ok bool
	}{
		"at once":                 {&warifuv1.MarkRestoredRequest{At: timestamppb.New(now)}, true},
		"earlier than now":        {&warifuv1.MarkRestoredRequest{At: timestamppb.New(now.Add(-time.Microsecond))}, false},
		"an hour ahead":           {&warifuv1.MarkRestoredRequest{At: timestamppb.New(now.Add(time.Hour))}, true},
		"more than an hour ahead": {&warifuv1.MarkRestoredRequest{At: timestamppb.New(now.Add(time.Hour + time.Microsecond))}, false},
		"invalid time":            {&warifuv1.MarkRestoredRequest{At: &timestamppb.Timestamp{Seconds: 1 << 40}}, false},
		"a backup of now":         {&warifuv1.MarkRestoredRequest{RestoredTo: timestamppb.New(now)}, true},
		"a backup of the future":  {&warifuv1.MarkRestoredRequest{RestoredTo: timestamppb.New(now.Add(time.Microsecond))}, false},
		"a backup at the epoch":   {&warifuv1.MarkRestoredRequest{RestoredTo: timestamppb.New(time.Unix(0, 0))}, false},
	} {
		c.m.Change = &warifuv1.Change{Reason: "r", DryRun: true}
		_, err := in.platformAdmin("platform").MarkRestored(t.Context(), c.m)
		if c.ok && err != nil {
			t.Errorf("%s: MarkRestored = %v, want nil", name, err)
		}
		if !c.ok {
			mustFailWith(t, err, warifuv1.Reason_REASON_INVALID_FIELD)
		}
	}
	_, err := in.platformAdmin("platform").MarkRestored(t.Context(), &warifuv1.MarkRestoredRequest{Change: &warifuv1.Change{}})
	mustFailWith(t, err, warifuv1.Reason_REASON_INVALID_FIELD)
	_, err = in.platformAdmin("platform").AcceptRestore(t.Context(), &warifuv1.AcceptRestoreRequest{Change: changeAtVersion(0)})
	mustFailWith(t, err, warifuv1.Reason_REASON_INVALID_FIELD)
	_, err = in.platformAdmin("admin").MarkRestored(t.Context(), &warifuv1.MarkRestoredRequest{Change: changeAtVersion(0)})
	mustFailWith(t, err, warifuv1.Reason_REASON_PERMISSION_DENIED)
	if in.dir.Table().Restored() != (tenant.Restored{}) {
		t.Error("a dry run or a rejected call left a mark")
	}
}

func TestOutageFailsOpenEvenUnderARestoreMark(t *testing.T) {
	t.Parallel()
	in := installForRestore(t)
	in.markRestored()
	claimOpen := func() string {
		res, err := in.client("acme").Claim(t.Context(), &warifuv1.ClaimRequest{Consumer: "open", EventId: "e", AttemptId: attemptB})
		return decisionOrReason(t, res, err)
	}
	if got := claimOpen(); got != "RESTORED" {
		t.Errorf("with a healthy store: %s, want RESTORED", got)
	}
	in.injectFaults(failEveryCall(storage.ErrUnavailable))
	if got := claimOpen(); got != "UNPROTECTED" {
		t.Errorf("with the store down: %s, want UNPROTECTED", got)
	}
	in.injectFaults(func(context.Context, storagetest.Call) storagetest.Fault { return storagetest.Fault{} })
}

// A client reports a handler that ran without a grant during an outage. The restore may have
// lost the event's record if that run was before the mark, but not if it was later.
func TestUnprotectedRunBeforeTheMarkCannotBeReconciled(t *testing.T) {
	t.Parallel()
	in := installForRestore(t)
	in.clock.Advance(time.Minute)
	at := in.markRestored().GetAt().AsTime()
	in.clock.Advance(time.Minute)
	for event, c := range map[string]struct {
		at   time.Time
		want warifuv1.Settlement
	}{"at": {at, cannotTell}, "after": {at.Add(time.Microsecond), recorded}} {
		item := unprotectedRun(event, attemptA, func(m *warifuv1.ReconcileItem) { m.RanAt = timestamppb.New(c.at) })
		if got := in.reconcile("acme", item)[0].GetSettlement(); got != c.want {
			t.Errorf("%s: settlement = %v, want %v", event, got, c.want)
		}
	}
}
