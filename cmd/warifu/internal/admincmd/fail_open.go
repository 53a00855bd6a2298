package admincmd

import (
	"context"
	"io"
	"slices"
	"strings"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/server/presence"
)

// printJournalNote prints the one note of a consequence that matters for a harmless change too.
func printJournalNote(w io.Writer, c *warifuv1.Consequence) {
	for _, note := range c.GetNotes() {
		if strings.HasPrefix(note, presence.NoJournal) {
			output.Row(w, "warning: "+output.Plain(note))
		}
	}
}

// warnOfFailOpen warns if the file has a FAIL_OPEN consumer, changed or not, and a server has no journal.
func (a *applier) warnOfFailOpen(ctx context.Context, wanted *declaration) {
	for _, t := range append([]declaredTenant{{Name: a.client.Tenant(), declaredLists: wanted.declaredLists}}, wanted.Tenants...) {
		for i := range t.Consumers {
			if policy, err := t.Consumers[i].Policy.message(); err == nil && policy.GetOnUnavailable() == warifuv1.OnUnavailable_ON_UNAVAILABLE_FAIL_OPEN {
				a.warnIfJournalMissing(ctx, t.Name)
				return
			}
		}
	}
}

// warnIfJournalMissing never fails the command, because the policy is valid either way.
func (a *applier) warnIfJournalMissing(ctx context.Context, tenant string) {
	switch missing, err := a.journalMissing(ctx, tenant); {
	case err != nil:
		output.Row(a.sys.Stderr, "warning: cannot check that every server has the journal that FAIL_OPEN needs: "+output.Plain(err.Error()))
	case missing:
		output.Row(a.sys.Stderr, "warning: "+presence.NoJournalWarning)
	}
}

func (a *applier) journalMissing(ctx context.Context, tenant string) (bool, error) {
	consumers, err := client.Call(ctx, &a.client, a.tenantAPI.ListConsumers, &warifuv1.ListConsumersRequest{Tenant: tenant, PageSize: 1})
	if err == nil || exit.CodeOf(err) != exit.NotFound {
		return consumers.GetJournalMissing(), err
	}
	// The tenant is yet to be created, so the key is a platform admin key and can list the servers.
	servers, err := client.Call(ctx, &a.client, a.overviewAPI.ListServers, &warifuv1.ListServersRequest{})
	return slices.ContainsFunc(servers.GetServers(), func(s *warifuv1.InstalledServer) bool { return s.GetJournalMissing() && !s.GetSilent() }), err
}
