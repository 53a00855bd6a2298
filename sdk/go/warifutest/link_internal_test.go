package warifutest

import (
	"fmt"
	"testing"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

// A procedure without a kind would escape the faults that name their calls.
func TestEveryProcedureOfTheClaimServiceHasAKindOfCall(t *testing.T) {
	t.Parallel()
	service := warifuv1.File_warifu_v1_claim_proto.Services().ByName("ClaimService")
	for i := range service.Methods().Len() {
		if procedure := fmt.Sprintf("/%s/%s", service.FullName(), service.Methods().Get(i).Name()); callKinds[procedure] == 0 {
			t.Errorf("%s has no kind of call", procedure)
		}
	}
}
