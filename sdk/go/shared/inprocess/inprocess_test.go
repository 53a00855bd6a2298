package inprocess

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/emptypb"
)

var spec = connect.Spec{Procedure: "/test.Service/Call", StreamType: connect.StreamTypeUnary}

func TestCallThatTimesOutEndsAfterItsHandler(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server, handled := connect.NewServer(), false
		server.Register(connect.Method{Spec: spec, Handler: func(ctx context.Context, _ connect.Spec, _ connect.ServerStream) error {
			<-ctx.Done()
			time.Sleep(time.Second)
			handled = true
			return ctx.Err()
		}})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		err := connect.NewClient(New(server)).CallUnary(ctx, spec, &emptypb.Empty{}, &emptypb.Empty{})
		if connect.CodeOf(err) != connect.CodeDeadlineExceeded || !handled {
			t.Errorf("got %v, with the handler ended: %t; want DeadlineExceeded after its end", err, handled)
		}
	})
}

func TestUnsentCallClosesWithoutWaiting(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) { // a wait would be reported as a deadlock
		stream, err := New(connect.NewServer()).NewClientStream(t.Context(), spec)
		if err == nil {
			err = stream.Close()
		}
		if err != nil {
			t.Errorf("got %v, want no error", err)
		}
	})
}
