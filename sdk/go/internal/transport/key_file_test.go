package transport

import (
	"context"
	"io"
	"log/slog"
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/warifu/warifu/sdk/go/shared/keyfile"
)

// endedCall is a call that the server refused before it read the request.
type endedCall struct{ connect.ClientStream }

func (endedCall) Send(any) error   { return io.EOF }
func (endedCall) CloseSend() error { return nil }
func (endedCall) Close() error     { return nil }
func (endedCall) Receive(any) error {
	return connect.NewError(connect.CodeUnauthenticated, "unknown key")
}

func TestKeyedCallReportsARefusalThatPrecedesItsRequest(t *testing.T) {
	t.Parallel()
	call := keyedCall{
		ctx: t.Context(), file: keyfile.Follow("", "key", time.Now, slog.New(slog.DiscardHandler)),
		next: func(context.Context, connect.Spec) (connect.ClientStream, error) { return endedCall{}, nil },
	}
	if err := call.Receive(nil); connect.CodeOf(err) != connect.CodeUnauthenticated {
		t.Errorf("Receive = %v, want the code Unauthenticated", err)
	}
}
