//go:build whitebox

package consumer

import (
	"context"

	warifu "github.com/warifu/warifu/sdk/go"
)

// These names are for the tests in sdk/gotests.
var (
	ClaimMarker = claimMarker
	IsRefused   = isRefused
)

// WriteCrashRecord stores a crash record as the loop does.
func WriteCrashRecord(ctx context.Context, client *warifu.Client, e warifu.Event, body []byte) error {
	_, err := (&serviceHandler{client: client}).record(ctx, e, body)
	return err
}
