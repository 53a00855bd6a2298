package reliability_test

import (
	"context"
	"fmt"
	"net/http"
	"time"
	"uuid"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// After a database has lost commits, a server sets a restore mark, which blocks earlier events. The
// mark is open until an operator accepts the loss. The registry holds tenants, consumers and API keys.

// acceptSkew is the margin that an accepted mark adds for clock differences. It is small, because all
// processes share one clock.
const acceptSkew = 100 * time.Millisecond

// operator administers the tenant acme through one server.
type operator struct {
	terminal
	platform warifuv1connect.PlatformAdminServiceClient
	tenants  warifuv1connect.TenantAdminServiceClient
}

func (inst *installation) operatorAt(p *process) *operator {
	network := newHTTPTransport()
	inst.t.Cleanup(network.CloseIdleConnections)
	client := connect.NewClient(connecthttp.NewTransport(&http.Client{Transport: bearerTransport{inst.adminKey, network}}, p.url))
	o := &operator{
		terminal: newTerminal(inst.t, currentProgram),
		platform: warifuv1connect.NewPlatformAdminServiceClient(client),
		tenants:  warifuv1connect.NewTenantAdminServiceClient(client),
	}
	o.env = []string{"WARIFU_URL=" + p.url, "WARIFU_API_KEY=" + inst.adminKey}
	return o
}

// eventually retries check until it succeeds, and fails the test on a timeout.
func (o *operator) eventually(what string, check func(context.Context) error) {
	o.t.Helper()
	ctx, cancel := context.WithTimeout(o.t.Context(), waitTimeout)
	defer cancel()
	if err := poll.Until(ctx, func() error { return check(ctx) }); err != nil {
		o.t.Fatalf("waiting for %s: %v", what, err)
	}
}

// tryChange runs a command once. After an error, the change may or may not be applied.
func (o *operator) tryChange(args ...string) error {
	o.t.Helper()
	if _, stderr, err := o.try("", append(args, "--reason", "a test", "--yes")...); err != nil {
		return fmt.Errorf("%q: %w: %s", args, err, stderr)
	}
	return nil
}

// changeWithRetry repeats a command until it succeeds, because a server may be recovering from a fault.
func (o *operator) changeWithRetry(args ...string) {
	o.t.Helper()
	args = append(args, "--change-id", uuid.New().String())
	o.eventually("a change", func(context.Context) error { return o.tryChange(args...) })
}

// acceptMark accepts the loss, so that events from before the restore mark get TOO_OLD.
func (o *operator) acceptMark() {
	o.t.Helper()
	o.changeWithRetry("restore", "accept", "--skew", acceptSkew.String())
}

// changeRegistry raises the registry's revision by creating a key, and returns its secret.
func (o *operator) changeRegistry() (secret string) {
	o.t.Helper()
	o.eventually("a new key", func(ctx context.Context) error {
		res, err := o.tenants.CreateKey(ctx, &warifuv1.CreateKeyRequest{
			Tenant: "acme", Scopes: []string{"claim"}, Change: &warifuv1.Change{Reason: "a test"},
		})
		secret = res.GetSecret()
		return err
	})
	return secret
}

// restoreMark returns the stored restore mark, or nil.
func (o *operator) restoreMark() (mark *warifuv1.Restore) {
	o.t.Helper()
	o.eventually("the restore mark", func(ctx context.Context) error {
		res, err := o.platform.GetRestore(ctx, &warifuv1.GetRestoreRequest{})
		mark = res.GetRestore()
		return err
	})
	return mark
}

// awaitOpenMark returns the mark once a server has set it.
func (o *operator) awaitOpenMark() (mark *warifuv1.Restore) {
	o.t.Helper()
	o.eventually("an open mark", func(context.Context) error {
		mark = o.restoreMark()
		if !isOpen(mark) {
			return fmt.Errorf("missing-mark: the mark is {%v}", mark)
		}
		return nil
	})
	return mark
}

func isOpen(mark *warifuv1.Restore) bool {
	return mark.GetState() == warifuv1.RestoreState_RESTORE_STATE_OPEN
}

// lossFindings returns the problem reports that servers have raised about lost commits.
func (o *operator) lossFindings() (findings []*warifuv1.Finding) {
	o.t.Helper()
	o.eventually("the findings", func(ctx context.Context) error {
		res, err := o.tenants.ListFindings(ctx, &warifuv1.ListFindingsRequest{Kind: "history_lost", PageSize: 500})
		findings = res.GetFindings()
		return err
	})
	return findings
}
