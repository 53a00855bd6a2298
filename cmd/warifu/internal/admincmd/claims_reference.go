package admincmd

import (
	"context"
	"errors"
	"fmt"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
)

// The limits of the search that `claims explain` makes.
const (
	referencePagesMax   = 20
	referenceMatchesMax = 20
)

// errPartialSearch means that more claims may have the reference than were returned.
var errPartialSearch = errors.New("not all unfinished claims were searched for this reference")

// findByReference returns the unfinished claims with a reference. After an error, it returns those
// found so far.
func findByReference(ctx context.Context, remote *client.Flags, consumer, reference string) ([]*warifuv1.ClaimRecord, error) {
	api, err := remote.ClaimAdmin()
	if err != nil {
		return nil, err
	}
	var found []*warifuv1.ClaimRecord
	req := &warifuv1.ListClaimsRequest{Tenant: remote.Tenant(), Consumer: consumer, Reference: reference}
	for pages := 0; pages < referencePagesMax && len(found) < referenceMatchesMax; pages++ {
		req.PageSize = uint32(referenceMatchesMax - len(found)) //nolint:gosec // positive and small
		page, err := client.Call(ctx, remote, api.ListClaims, req)
		if err != nil {
			return found, err
		}
		found = append(found, page.GetClaims()...)
		if req.PageToken = page.GetNextPageToken(); req.GetPageToken() == "" {
			return found, nil
		}
	}
	return found, fmt.Errorf("%w: use 'warifu claims list --reference' to search them all", errPartialSearch)
}
