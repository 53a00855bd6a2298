package simulation

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/proxy"
	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/idemhttp"
)

// This file simulates HTTP services behind the idempotency middleware or the proxy, and their clients.

const (
	principal       = "account"
	orderPath       = "/orders"
	shutdownTimeout = 30 * time.Second
	readerStall     = 8 * time.Minute // longer than the proxy's upstream timeout
	// responseTimeoutMax exceeds the longest handler.
	responseTimeoutMax = 2 * time.Minute
)

// largeResponse exceeds the stored size and the network's buffers together.
var largeResponse = make([]byte, 1<<20)

func (p *process) serveMiddleware(client *warifu.Client, log *slog.Logger) error {
	m, err := idemhttp.New(idemhttp.Config{
		Backend: client, Consumer: p.consumer, Wait: p.service.wait, Logger: log, Recoveries: p.stepLookups(),
		Principal: func(*http.Request) (string, error) { return principal, nil },
	})
	if err != nil {
		return err
	}
	return p.serveHTTP(p.serving, p.listener, m.Wrap(http.HandlerFunc(p.serveOrder)))
}

// serveProxy runs the proxy as a sidecar: it shares its service's crashes and pauses.
func (p *process) serveProxy(client *warifu.Client, log *slog.Logger) error {
	upstream := newListener()
	p.sim.tasks.Go(func() { _ = p.serveHTTP(p.life, upstream, http.HandlerFunc(p.serveOrder)) })
	h, err := proxy.New(proxy.Config{
		Client: client, Upstream: &url.URL{Scheme: "http", Host: "service.test"}, Logger: log,
		Routes: []proxy.Route{{Path: "/", Consumer: p.consumer, Caller: proxy.Caller{PrincipalHeader: "Authorization"}}},
		Dial: func(context.Context, string, string) (net.Conn, error) {
			return p.sim.network.connect(p, p, upstream)
		},
	})
	if err != nil {
		return err
	}
	defer h.Close()
	if err := h.LoadPolicies(p.serving); err != nil {
		return err
	}
	return p.serveHTTP(p.serving, p.listener, h)
}

func (p *process) serveHTTP(ctx context.Context, l net.Listener, h http.Handler) error {
	srv := &http.Server{Handler: h}
	p.sim.tasks.Go(func() { _ = srv.Serve(l) })
	<-ctx.Done()
	grace, cancel := context.WithTimeout(p.life, shutdownTimeout)
	defer cancel()
	if h, ok := h.(*proxy.Handler); ok {
		return h.Shutdown(grace, srv)
	}
	return errors.Join(srv.Shutdown(grace), srv.Close())
}

func (p *process) serveOrder(w http.ResponseWriter, r *http.Request) {
	e := p.sim.ledger.event(r.Header.Get("Idempotency-Key"))
	fence, _ := strconv.ParseInt(r.Header.Get("Warifu-Fence"), 10, 64)
	g, ok := idemhttp.Grant(r.Context())
	if ok {
		fence = g.Fence
	}
	switch acted, err := p.handle(r.Context(), e, fence, g.AttemptID); {
	case !acted:
		w.WriteHeader(http.StatusTooManyRequests)
	case err != nil:
		w.WriteHeader(http.StatusInternalServerError)
	case e.large:
		// Without a length, httputil's flush timer waits for a mutex, which stops virtual time.
		w.Header().Set("Content-Length", strconv.Itoa(len(largeResponse)))
		_, _ = w.Write(largeResponse)
	default:
		_, _ = io.WriteString(w, e.name)
	}
}

// request acts as an HTTP client that retries until it gets a 200.
func (sim *simulation) request(ctx context.Context, e *event, r random, stall bool) {
	id := e.name
	if e.service.entry != viaCaller {
		id = idemhttp.EventID(principal, http.MethodPost, orderPath, e.name)
	}
	sim.ledger.sent(e, id)
	timeout := pick(r, 10*time.Second, responseTimeoutMax)
	for delay := r.between(time.Second, time.Minute); ctx.Err() == nil; delay = min(2*delay, time.Minute) {
		status, body, err := post(ctx, sim.httpClient(e.service, timeout), e, stall)
		if err == nil && status == http.StatusOK {
			sim.checkResult(e, body)
			sim.ledger.settled(e)
			return
		}
		sim.ledger.note(e, "the client gets status %d, error %v", status, err)
		stall = stall && status != http.StatusOK
		if errors.Is(err, context.DeadlineExceeded) { // an observing worker replays nothing, so only a longer wait helps
			timeout = min(2*timeout, responseTimeoutMax)
		}
		sleep(ctx, delay)
	}
}

func (sim *simulation) httpClient(s *service, responseTimeout time.Duration) *http.Client {
	transport := &http.Transport{
		DisableKeepAlives: true, ResponseHeaderTimeout: responseTimeout,
		DialContext: func(context.Context, string, string) (net.Conn, error) {
			return sim.network.balance(nil, sim.workersOf(s))
		},
	}
	return &http.Client{Transport: transport, Timeout: readerStall + 3*time.Minute}
}

func post(ctx context.Context, client *http.Client, e *event, stall bool) (status int, body []byte, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://shop.test"+orderPath, strings.NewReader(e.name))
	if err != nil {
		return 0, nil, err
	}
	req.Header.Set("Idempotency-Key", e.name)
	req.Header.Set("Authorization", principal)
	res, err := client.Do(req)
	if err != nil {
		return 0, nil, err
	}
	if stall && res.StatusCode == http.StatusOK {
		sleep(ctx, readerStall)
	}
	body, err = io.ReadAll(res.Body)
	return res.StatusCode, body, errors.Join(err, res.Body.Close())
}
