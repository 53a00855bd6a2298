package server_test

import (
	"testing"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

// A claim file is a CSV export of unresolved claims, in which an operator fills in an action
// for each row. READY is the status of a valid row in a dry run.
func TestDeclaredEncodingMustBeKnown(t *testing.T) {
	t.Parallel()
	in := newInstallation(t)
	in.createClaimsInDoubt("a")
	req := &warifuv1.ResolveClaimFileRequest{Data: in.decidedFile("acme", "resolve"), Last: true, DryRun: true, Encoding: "klingon"}
	_, err := in.claimFileClient("resolver").ResolveClaimFile(t.Context(), req)
	mustFailWith(t, err, warifuv1.Reason_REASON_INVALID_FIELD)

	req.Encoding = "shift_jis"
	in.wantRowStatuses("resolver", req, "READY")
}
