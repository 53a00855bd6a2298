package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/loadtest/measure"
	"github.com/warifu/warifu/loadtest/ratio"
	"github.com/warifu/warifu/server"
)

// unaryOverhead compares unbatched claims with calls to a handler that does no work.
func unaryOverhead(ctx context.Context, f *fixture) (*ratio.Experiment, error) {
	ours, err := f.startWarifu(ctx)
	if err != nil {
		return nil, err
	}
	empty, err := f.startEmpty(ctx)
	if err != nil {
		return nil, err
	}
	return &ratio.Experiment{
		Name: f.name,
		Sides: []ratio.Side{
			f.side("unary Claim, 64 callers", ours.job("unary", callersUnary)),
			f.side("empty Connect handler", empty.job("unary", callersUnary)),
		},
		Comparisons: []ratio.Comparison{
			{ID: f.name, Unit: "claims", Ours: "unary Claim, 64 callers", Against: "empty Connect handler", Budget: 0.8},
		},
	}, nil
}

// roleEmpty is the role of a child process that runs serveEmpty.
const roleEmpty = "empty"

// emptyClaims returns the same grant for every claim, to isolate the cost of transport and
// encoding.
type emptyClaims struct {
	warifuv1connect.UnimplementedClaimServiceHandler
	response *warifuv1.ClaimResponse
}

func (e *emptyClaims) Claim(context.Context, *warifuv1.ClaimRequest) (*warifuv1.ClaimResponse, error) {
	return e.response, nil
}

// cannedGrant returns a response of the same size as a real grant.
func cannedGrant() *warifuv1.ClaimResponse {
	now := time.Now()
	return &warifuv1.ClaimResponse{
		Decision: warifuv1.Decision_DECISION_GRANTED, Consumer: consumer, EventId: newEventGenerator().id(0),
		Accepted: proto.Bool(false), ProtocolVersion: 1,
		Grant: &warifuv1.Grant{
			Fence: now.UnixMicro(), Attempt: 1, LeaseRemaining: durationpb.New(30 * time.Second), AttemptId: uuid.NewString(),
		},
		ExpiresAt: timestamppb.New(now.Add(48 * time.Hour)),
	}
}

// serveEmpty serves on a free loopback port until ctx is done, and prints its URL to out. It uses
// Warifu's HTTP server settings, but no interceptors.
func serveEmpty(ctx context.Context, out io.Writer) error {
	dispatcher := connect.NewServer()
	warifuv1connect.RegisterClaimServiceHandler(dispatcher, &emptyClaims{response: cannedGrant()})
	mux := http.NewServeMux()
	connecthttp.Mount(mux, dispatcher, connecthttp.WithCompressors())
	var lc net.ListenConfig
	listener, err := lc.Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return fmt.Errorf("empty server: %w", err)
	}
	if _, err := fmt.Fprintf(out, "http://%s\n", listener.Addr()); err != nil {
		return errors.Join(err, listener.Close())
	}
	api := server.NewHTTPServer(mux)
	stop := context.AfterFunc(ctx, func() { _ = api.Close() }) // the measurement is over, so there is no need to drain
	defer stop()
	if err := api.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("empty server: %w", err)
	}
	return nil
}

// unary claims new events with one RPC each, using the generated client without the SDK.
func unary(ctx context.Context, j *job) (measure.Sample, error) {
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.DisableCompression = true
	transport.MaxIdleConns, transport.MaxIdleConnsPerHost = 0, j.Callers
	defer transport.CloseIdleConnections()
	rpc := warifuv1connect.NewClaimServiceClient(connect.NewClient(
		connecthttp.NewTransport(&http.Client{Transport: transport}, j.Address, connecthttp.WithCompressors()), bearer(j.Key)))
	gen := newEventGenerator()
	return j.loop(ctx, func(ctx context.Context, _ int) (int, error) {
		n := gen.take(1)
		resp, err := rpc.Claim(ctx, &warifuv1.ClaimRequest{
			Consumer: consumer, EventId: gen.id(n), AttemptId: uuid.NewString(),
			Digests: []*warifuv1.Digest{{Scheme: digestScheme, Value: gen.appendDigest(nil, n)}},
		})
		if connect.CodeOf(err) == connect.CodeResourceExhausted {
			return 0, nil // the server shed this request under load, so do not count it
		}
		if err == nil && resp.GetDecision() != warifuv1.Decision_DECISION_GRANTED {
			err = fmt.Errorf("a new event got the decision %s", resp.GetDecision())
		}
		return 1, err
	})
}

// startEmpty starts a baseline server, whose handler does no work, in a child process.
func (f *fixture) startEmpty(ctx context.Context) (*target, error) {
	c, err := startChild(ctx, &job{Role: roleEmpty})
	if err != nil {
		return nil, err
	}
	f.cleanups = append(f.cleanups, c.stop)
	line, err := bufio.NewReader(c.out).ReadString('\n')
	if err != nil {
		return nil, fmt.Errorf("empty server: %w", err)
	}
	return &target{url: strings.TrimSpace(line), pid: c.cmd.Process.Pid}, nil
}
