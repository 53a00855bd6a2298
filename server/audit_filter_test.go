package server_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/storage/registry"
)

func (in *installation) appendAudit(entries ...registry.AuditEntry) {
	in.t.Helper()
	for _, e := range entries {
		orPanic(in.registryStore.Apply(in.t.Context(), registry.Change{ID: registry.NewID(), Audit: []registry.AuditEntry{e}}))
	}
}

// auditTargets pages through the whole log, and returns the targets and the most that a call scanned.
func (in *installation) auditTargets(req *warifuv1.ListAuditRequest) (targets []string, scanned uint32) {
	in.t.Helper()
	for {
		res := orPanic(in.tenantAdmin("platform").ListAudit(in.t.Context(), req))
		if len(res.GetEntries()) > int(req.GetPageSize()) {
			in.t.Errorf("a page of %d has %d entries", req.GetPageSize(), len(res.GetEntries()))
		}
		for _, e := range res.GetEntries() {
			targets = append(targets, e.GetTarget())
		}
		scanned = max(scanned, res.GetScanned())
		if req.PageToken = res.GetNextPageToken(); req.GetPageToken() == "" {
			return targets, scanned
		}
	}
}

func TestAuditFilterCoversTheWholeLogInBoundedCalls(t *testing.T) {
	t.Parallel()
	in := newInstallation(t)
	in.appendAudit(
		registry.AuditEntry{Actor: "k1 (alice@example.com)", Action: "key.revoke", Target: "a"},
		registry.AuditEntry{Actor: "k2 (8f3a, Alice Ødegård)", Action: "claim.retry", Target: "b"},
		registry.AuditEntry{Actor: "k2 (bob@example.com)", Action: "key.create", Target: "c"},
	)
	in.appendAudit(slices.Repeat([]registry.AuditEntry{{Actor: "k3", Action: "consumer.put"}}, 4500)...)
	in.appendAudit(registry.AuditEntry{Actor: "k1 (alice@example.com)", Action: "key.create", Target: "d"})
	// The filters match substrings in any case. want lists the targets, newest first.
	for _, c := range []struct{ action, actor, want string }{
		{"KEY.", "", "d c a"}, {"", "ALICE", "d b a"}, {"", "ødeGÅRD", "b"}, {"create", "k2", "c"}, {"delete", "", ""},
	} {
		for _, size := range []uint32{1, 2, 500} {
			got, scanned := in.auditTargets(&warifuv1.ListAuditRequest{Action: c.action, Actor: c.actor, PageSize: size})
			// One call scans at most 4000 entries.
			if strings.Join(got, " ") != c.want || scanned != 4000 {
				t.Errorf("%+v in pages of %d: targets %v with at most %d scanned per call, want %q and 4000", c, size, got, scanned, c.want)
			}
		}
	}
	_, err := in.tenantAdmin("platform").ListAudit(t.Context(), &warifuv1.ListAuditRequest{Actor: strings.Repeat("x", registry.TextBytesMax+1)})
	mustFailWith(t, err, warifuv1.Reason_REASON_INVALID_FIELD)
}

func TestAuditTokenOfAServerThatIgnoresTheFilterIsAccepted(t *testing.T) {
	t.Parallel()
	in := newInstallation(t)
	in.appendAudit(registry.AuditEntry{Actor: "alice", Action: "key.create", Target: "a"}, registry.AuditEntry{Actor: "bob", Action: "key.create"})
	unfiltered := orPanic(in.tenantAdmin("platform").ListAudit(t.Context(), &warifuv1.ListAuditRequest{PageSize: 1}))
	got, _ := in.auditTargets(&warifuv1.ListAuditRequest{Actor: "alice", PageSize: 1, PageToken: unfiltered.GetNextPageToken()})
	if !slices.Equal(got, []string{"a"}) {
		t.Errorf("targets = %v, want [a]", got)
	}
}

// watchedAudit calls afterRead after each read of the audit log.
type watchedAudit struct {
	registry.Registry
	afterRead func()
}

func (r *watchedAudit) Audit(ctx context.Context, q registry.AuditQuery) (registry.AuditPage, error) {
	defer r.afterRead()
	return r.Registry.Audit(ctx, q)
}

func TestAuditFilterSkipsNothingWhileEntriesArrive(t *testing.T) {
	t.Parallel()
	watched := &watchedAudit{}
	in := newInstallation(t, func(c *server.Config) {
		watched.Registry = c.Platform.Registry
		c.Platform.Registry = watched
	})
	written := 0
	watched.afterRead = func() {
		written++
		in.appendAudit(registry.AuditEntry{Actor: "alice", Action: "key.create", Target: fmt.Sprint(written)})
	}
	for range 3 {
		watched.afterRead()
		in.appendAudit(registry.AuditEntry{Actor: "bob", Action: "key.create"}, registry.AuditEntry{Actor: "bob", Action: "key.create"})
	}
	watched.afterRead()
	got, _ := in.auditTargets(&warifuv1.ListAuditRequest{Actor: "alice", PageSize: 1})
	if !slices.Equal(got, []string{"6", "5", "4", "3", "2", "1"}) {
		t.Errorf("targets = %v, want 6 down to 1", got)
	}
}
