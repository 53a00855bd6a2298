package server_test

import (
	"testing"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/presence"
)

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
