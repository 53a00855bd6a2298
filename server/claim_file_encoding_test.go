package server_test

import (
	"testing"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/presence"
)

// A claim file is a CSV export of unresolved claims, in which an operator fills in an action
// for each row. READY is the status of a valid row in a dry run.
func TestDeclaredEncodingIsRefusedWhileAnOlderServerRuns(t *testing.T) {
	t.Parallel()
	in := newInstallation(t)
	in.createClaimsInDoubt("a")
	req := &warifuv1.ResolveClaimFileRequest{Data: in.decidedFile("acme", "resolve"), Last: true, DryRun: true, Encoding: "klingon"}
	_, err := in.claimFileClient("resolver").ResolveClaimFile(t.Context(), req)
	mustFailWith(t, err, warifuv1.Reason_REASON_INVALID_FIELD)

	req.Encoding = "shift_jis"
	in.wantRowStatuses("resolver", req, "READY")
	// This heartbeat is from an older server, which would ignore the encoding.
	if err := in.registryStore.PutNote(t.Context(), "server/released", []byte(`{"name":"released"}`), presence.ForgottenAfter); err != nil {
		t.Fatal(err)
	}
	_, err = in.claimFileClient("resolver").ResolveClaimFile(t.Context(), req)
	mustFailWith(t, err, warifuv1.Reason_REASON_PRECONDITION)
	req.Encoding = "utf-8"
	in.wantRowStatuses("resolver", req, "READY")
}

// A store that allows only one server cannot have an older one running.
func TestSoleServerIgnoresTheHeartbeatOfACrashedPredecessor(t *testing.T) {
	t.Parallel()
	in := newInstallation(t, func(c *server.Config) { c.Platform.SoleServer = true })
	in.createClaimsInDoubt("a")
	if err := in.registryStore.PutNote(t.Context(), "server/released", []byte(`{"name":"released"}`), presence.ForgottenAfter); err != nil {
		t.Fatal(err)
	}
	req := &warifuv1.ResolveClaimFileRequest{Data: in.decidedFile("acme", "resolve"), Last: true, DryRun: true, Encoding: "shift_jis"}
	in.wantRowStatuses("resolver", req, "READY")
}
