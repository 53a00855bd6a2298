package server_test

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/api/stream"
	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/shared/streamsocket"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/storage/storagetest"
)

// rawStream sends frames of the test's choice.
type rawStream struct {
	*streamFixture
	socket net.Conn
	in     *bufio.Reader
}

// webSocket opens a stream as the SDKs do, and leaves the server's greeting unread.
func (r *streamFixture) webSocket() *rawStream {
	r.t.Helper()
	transport := &http.Transport{}
	defer transport.CloseIdleConnections()
	socket, err := streamsocket.Dial(r.t.Context(), r.url+stream.Path, transport)
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { _ = socket.Close() })
	return r.newRawStream(socket)
}

func (r *streamFixture) newRawStream(socket net.Conn) *rawStream {
	return &rawStream{r, socket, bufio.NewReader(socket)}
}

func openWebSocket(r *streamFixture) *rawStream {
	s := r.webSocket()
	s.expect("ping")
	return s
}

// claim sends one call for each event. "" is an invalid call.
func (s *rawStream) claim(events ...string) {
	var calls []proto.Message
	for _, event := range events {
		calls = append(calls, claimBatch(event))
	}
	s.send(calls...)
}

func claimBatch(event string) proto.Message {
	if event == "" {
		return &warifuv1.BatchClaimRequest{}
	}
	return &warifuv1.BatchClaimRequest{Items: []*warifuv1.ClaimRequest{claimRequest(event, attemptA)}}
}

// send sends batches of claims or completions, as a pair if there are two.
func (s *rawStream) send(calls ...proto.Message) {
	var b bytes.Buffer
	frame := func(kind stream.Kind, payload []byte) {
		start := stream.BeginFrame(&b, kind)
		b.Write(payload)
		stream.EndFrame(&b, start)
	}
	if len(calls) == 2 {
		frame(stream.Pair, nil)
	}
	var h connect.Header
	h.Set("Authorization", "Bearer "+s.keys["shop"])
	for _, batch := range calls {
		procedure := warifuv1connect.ClaimServiceBatchClaimProcedure
		if _, ok := batch.(*warifuv1.BatchCompleteRequest); ok {
			procedure = warifuv1connect.ClaimServiceBatchCompleteProcedure
		}
		message, _ := proto.Marshal(batch)
		frame(stream.Header, stream.AppendHeader(nil, procedure, time.Minute, &h))
		frame(stream.Message, message)
	}
	_, _ = s.socket.Write(b.Bytes()) // the responses show a failure
}

// next describes the next frame: an event ID, an error code, a kind or the end.
func (s *rawStream) next() string {
	kind, size, err := stream.ReadPrefix(s.in, 1<<20)
	if err != nil {
		return "end"
	}
	payload, _ := stream.ReadPayload(s.in, size)
	if kind == stream.Elapsed {
		return s.next()
	}
	var response warifuv1.BatchClaimResponse
	if kind == stream.Message && proto.Unmarshal(payload, &response) == nil {
		return response.GetResults()[0].GetClaim().GetEventId()
	}
	if e, err := stream.UnmarshalError(payload); kind == stream.Error && err == nil {
		return e.Code().String()
	}
	return map[stream.Kind]string{stream.GoAway: "go away", stream.Ping: "ping"}[kind]
}

func (s *rawStream) expect(frames ...string) {
	s.t.Helper()
	for _, want := range frames {
		got := s.next()
		for got == "ping" && want != "ping" {
			got = s.next()
		}
		if got != want {
			s.t.Fatalf("got %q, want %q of %q", got, want, frames)
		}
	}
}

// A pair is two calls sent together. The second one's response comes first. An error
// ends the stream, so the following call "c" gets no response.
func TestPairGetsBothResponses(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct{ events, want []string }{
		"both succeed":     {[]string{"a", "b"}, []string{"b", "a", "c"}},
		"the first fails":  {[]string{"", "b"}, []string{"b", "invalid_argument", "end"}},
		"the second fails": {[]string{"a", ""}, []string{"invalid_argument", "a", "end"}},
		"first too large":  {[]string{strings.Repeat("a", stream.PairBytesMax), "b"}, []string{"end", "end", "end"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := openWebSocket(newStreamFixture(t, true))
			s.claim(tc.events...)
			s.expect(tc.want[:2]...)
			s.claim("c")
			s.expect(tc.want[2])
		})
	}
}

func TestStuckFirstCallDoesNotHoldBackTheSecondResponse(t *testing.T) {
	t.Parallel()
	r := newStreamFixture(t, true)
	s := openWebSocket(r)
	stuck, release := context.WithCancel(t.Context())
	defer release()
	r.injectFaults(func(context.Context, storagetest.Call) storagetest.Fault {
		return storagetest.Fault{Then: func() { <-stuck.Done() }}
	})
	_ = s.socket.SetReadDeadline(time.Now().Add(20 * time.Second)) // a failure shows as the end
	s.claim("a", "")
	s.expect("invalid_argument")
	release()
	s.expect("a", "end")
}

// The server sends an Elapsed frame to signal that its store is fast. An invalid batch is fast
// without reaching the store, so it must not cause one.
func TestBatchOfInvalidCompletionsGetsNoElapsedFrame(t *testing.T) {
	t.Parallel()
	s := openWebSocket(newStreamFixture(t, true))
	for range 20 {
		s.send(&warifuv1.BatchCompleteRequest{Items: []*warifuv1.CompleteRequest{{}}})
		kind, size, err := stream.ReadPrefix(s.in, 1<<20)
		for err == nil && kind == stream.Ping { // a slow machine
			kind, size, err = stream.ReadPrefix(s.in, 1<<20)
		}
		if err != nil || kind != stream.Message {
			t.Fatalf("got a frame of kind %d, %v, want a message", kind, err)
		}
		_, _ = s.in.Discard(size) // the next read shows a failure
	}
}

func TestStreamGetsPingsDuringASlowCall(t *testing.T) {
	t.Parallel()
	r := newStreamFixture(t, true)
	s := openWebSocket(r)
	slow := make(chan struct{})
	r.injectFaults(func(context.Context, storagetest.Call) storagetest.Fault {
		return storagetest.Fault{Then: func() { <-slow }}
	})
	s.claim("a")
	got := []string{s.next(), s.next()}
	close(slow)
	if s.expect("a"); got[0] != "ping" || got[1] != "ping" {
		t.Errorf("got %q during the call, want two pings", got)
	}
}

func TestStreamExpiresEvenWithoutAConnectionAgeLimit(t *testing.T) {
	t.Parallel()
	var later atomic.Int64
	r := newStreamFixture(t, true, func(c *server.Config) {
		clock := c.Clock
		c.ConnectionAgeMax, c.Clock = 0, func() time.Time { return clock().Add(time.Duration(later.Load())) }
	})
	s := openWebSocket(r)
	later.Store(int64(time.Minute))
	r.injectFaults(func(_ context.Context, call storagetest.Call) storagetest.Fault {
		t.Errorf("a declined call reached the store: %+v", call)
		return storagetest.Fault{}
	})
	s.claim("a", "b")
	s.expect("go away", "end")
}

// tcpProxy forwards connections, and counts the pairs that clients send. It can cut a pair's response off.
type tcpProxy struct {
	pairs atomic.Int64
	cut   atomic.Bool
	// cutsStreams closes a connection instead of passing on its first WebSocket message.
	cutsStreams bool
	streamsCut  atomic.Int64
}

func (p *tcpProxy) start(t *testing.T, url string) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var forwarding sync.WaitGroup
	t.Cleanup(func() {
		_ = listener.Close()
		forwarding.Wait()
	})
	forwarding.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			upstream, err := net.Dial("tcp", strings.TrimPrefix(url, "http://"))
			if err != nil {
				t.Error(err)
				return
			}
			forwarding.Go(func() {
				_, _ = io.Copy(client, upstream)
				_ = client.Close()
			})
			forwarding.Go(func() { p.forward(client, upstream) })
		}
	})
	return "http://" + listener.Addr().String()
}

func (p *tcpProxy) forward(client, upstream net.Conn) {
	defer func() { _ = upstream.Close() }()
	carriedCall := false
	for buffer := make([]byte, 1<<20); ; {
		n, err := client.Read(buffer)
		if p.cutsStreams && n > 0 && buffer[0] == finalBinary {
			p.streamsCut.Add(1)
			return
		}
		// A client that loses a stream's first call stays on HTTP for 30 s, so a pending cut ignores that call.
		if startsPair(buffer[:n]) && (carriedCall || !p.cut.Load()) {
			if p.pairs.Add(1); p.cut.CompareAndSwap(true, false) {
				_ = client.Close()
			}
		}
		carriedCall = carriedCall || n > 0 && buffer[0] == finalBinary
		if _, writeErr := upstream.Write(buffer[:n]); err != nil || writeErr != nil {
			return
		}
	}
}

// finalBinary is the first byte of an unfragmented binary WebSocket message.
const finalBinary = 0x82

// startsPair reports whether b is a client's binary WebSocket message that starts with a Pair frame.
func startsPair(b []byte) bool {
	const masked16BitLength, maskAt, payloadAt = 0x80 | 126, 4, 8
	return len(b) > payloadAt && b[0] == finalBinary && b[1] == masked16BitLength && stream.Kind(b[payloadAt]^b[maskAt]) == stream.Pair
}

// untilPairs runs a few concurrent callers until the proxy has seen more pairs.
func (p *tcpProxy) untilPairs(t *testing.T, more int64, call func()) {
	t.Helper()
	want := p.pairs.Load() + more
	var callers sync.WaitGroup
	for range 4 {
		callers.Go(func() {
			for n := 0; n < 20_000 && p.pairs.Load() < want && !t.Failed(); n++ {
				call()
			}
		})
	}
	if callers.Wait(); p.pairs.Load() < want {
		t.Fatalf("%d pairs, want %d", p.pairs.Load(), want)
	}
}

func TestSmallClientPairsClaimsWithCompletions(t *testing.T) {
	t.Parallel()
	r, p := newStreamFixture(t, true), &tcpProxy{}
	c := r.sdkClient(p.start(t, r.url))
	p.untilPairs(t, 20, func() { r.runAndReplay(c, fmt.Append(nil, r.events.Load())) })
}

func TestLostPairIsAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	r, p := newStreamFixture(t, true), &tcpProxy{}
	c := r.sdkClient(p.start(t, r.url))
	var lost sync.Map
	p.cut.Store(true)
	p.untilPairs(t, 2, func() {
		claim, err := c.Claim(t.Context(), r.nextEvent())
		if err == nil {
			err = c.Complete(t.Context(), claim.Grant, warifu.Completion{})
		}
		if e, ok := errors.AsType[*warifu.Error](err); ok && errors.Is(err, warifu.ErrOutcomeUnknown) {
			lost.Store(e.Op, true)
		} else if err != nil {
			t.Error(err)
		}
	})
	for _, op := range []string{"claim", "complete"} {
		if _, ok := lost.Load(op); !ok {
			t.Errorf("no %s had an unknown outcome", op)
		}
	}
}

// A call over HTTP could go to the frozen server that the balancer has just cut the stream off from.
func TestCallAfterALostStreamWaitsForANewOne(t *testing.T) {
	t.Parallel()
	r := newStreamFixture(t, true)
	c := r.sdkClient(r.url)
	release := r.warmUpOneStream(c)
	r.cutStreams()
	before := r.batches.Load()
	if _, err := c.Claim(t.Context(), r.nextEvent()); !errors.Is(err, warifu.ErrOutcomeUnknown) {
		t.Fatalf("claim on the lost stream = %v, want ErrOutcomeUnknown", err)
	}
	release()
	if _, err := c.Claim(t.Context(), r.nextEvent()); err != nil || r.batches.Load() != before {
		t.Errorf("%d calls used HTTP, error %v; want 0 and nil", r.batches.Load()-before, err)
	}
}

func TestStuckClaimDoesNotHoldBackACompletion(t *testing.T) {
	t.Parallel()
	r := newStreamFixture(t, true)
	c := r.sdkClient(r.url, warifu.WithTimeout(time.Minute))
	r.warmUpStream(c)
	granted, err := c.Claim(t.Context(), r.nextEvent())
	if err != nil {
		t.Fatal(err)
	}
	stuck, completed := make(chan struct{}), make(chan struct{})
	var first atomic.Bool
	r.injectFaults(func(context.Context, storagetest.Call) storagetest.Fault {
		if !first.CompareAndSwap(false, true) {
			return storagetest.Fault{}
		}
		return storagetest.Fault{Then: func() {
			close(stuck)
			<-completed
		}}
	})
	var completing sync.WaitGroup
	completing.Go(func() {
		defer close(completed)
		<-stuck
		if err := c.Complete(t.Context(), granted.Grant, warifu.Completion{}); err != nil {
			t.Error(err)
		}
	})
	if _, err := c.Claim(t.Context(), r.nextEvent()); err != nil {
		t.Error(err)
	}
	completing.Wait()
}
