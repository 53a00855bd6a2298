package proxy

import (
	"crypto/rand"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
)

const (
	benchConnections = 64
	// bareUpstream makes the test binary run as the baseline, in a process like the proxy's.
	bareUpstream = "GO_TEST_BARE_UPSTREAM"
)

func TestMain(m *testing.M) {
	if upstream := os.Getenv(bareUpstream); upstream != "" {
		panic(serveBare(upstream))
	}
	clitest.RunInParallel(4)
	os.Exit(m.Run())
}

// serveBare is a ReverseProxy whose only change is to keep its connections alive.
func serveBare(upstream string) error {
	target, err := url.Parse(upstream)
	if err != nil {
		return err
	}
	bare := httputil.NewSingleHostReverseProxy(target)
	bare.Transport = &http.Transport{MaxIdleConnsPerHost: maxIdleConns}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	fmt.Printf("listens on http://%s\n", listener.Addr())
	return http.Serve(listener, bare)
}

func benchApp(b *testing.B) string {
	b.Helper()
	app := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusCreated)
		_, _ = io.WriteString(w, `{"id":"order-1","status":"created"}`)
	}))
	b.Cleanup(app.Close)
	return app.URL
}

// measureRate sends requests with fresh keys on every connection and returns their rate.
func measureRate(b *testing.B, url string, d time.Duration, body func() io.Reader, accept func(status int, err error) bool) float64 {
	b.Helper()
	transport := &http.Transport{MaxIdleConnsPerHost: benchConnections}
	defer transport.CloseIdleConnections()
	var done atomic.Int64
	var workers sync.WaitGroup
	start := time.Now()
	for range benchConnections {
		workers.Go(func() {
			for time.Since(start) < d {
				request, _ := http.NewRequest(http.MethodPost, url+"/orders", body())
				request.Header = http.Header{"Idempotency-Key": {rand.Text()}, "Authorization": {"Bearer a"}, "Content-Type": {"application/json"}}
				status := 0
				response, err := transport.RoundTrip(request)
				if err == nil {
					status = response.StatusCode
					_, _ = io.Copy(io.Discard, response.Body)
					_ = response.Body.Close()
				}
				if !accept(status, err) {
					b.Errorf("unexpected status %d, error %v", status, err)
					return
				}
				done.Add(1)
			}
		})
	}
	workers.Wait()
	return float64(done.Load()) / time.Since(start).Seconds()
}

// BenchmarkFreshKeys alternates between the proxy and a bare ReverseProxy, and reports
// the medians of five rounds. The target ratio is 0.5.
func BenchmarkFreshKeys(b *testing.B) {
	in, app := newInstallation(b), benchApp(b)
	proxy := in.startProxy(app).url
	self, err := os.Executable()
	must(b, err)
	in.env = []string{bareUpstream + "=" + app}
	bare := in.start(self).MustAwaitOutput(b, `listens on (\S+)\n`)
	rate := func(url string, d time.Duration) float64 {
		return measureRate(b, url, d, func() io.Reader { return strings.NewReader(`{"item":"snack","quantity":7}`) },
			func(status int, _ error) bool { return status == http.StatusCreated })
	}
	rate(bare, time.Second)
	rate(proxy, time.Second)
	samples := map[string][]float64{}
	for range 5 {
		base, proxied := rate(bare, 3*time.Second), rate(proxy, 3*time.Second)
		for unit, value := range map[string]float64{"bare-req/s": base, "proxy-req/s": proxied, "ratio": proxied / base} {
			samples[unit] = append(samples[unit], value)
		}
	}
	for unit, values := range samples {
		slices.Sort(values)
		b.ReportMetric(values[len(values)/2], unit)
	}
}

// BenchmarkOversizedBodies sends endless chunked bodies, and reports the proxy's peak
// memory relative to connections × --max-request-bytes.
func BenchmarkOversizedBodies(b *testing.B) {
	in := newInstallation(b)
	p := in.startProxy(benchApp(b))
	peak := func() float64 {
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.PID()))
		must(b, err)
		_, rest, _ := strings.Cut(string(status), "VmHWM:")
		var kilobytes float64
		_, err = fmt.Sscan(rest, &kilobytes)
		must(b, err)
		return kilobytes / 1024
	}
	idle := peak()
	// A client that is still writing may see the closed connection before the 413.
	rate := measureRate(b, p.url, 10*time.Second, func() io.Reader { return rand.Reader },
		func(status int, err error) bool { return status == http.StatusRequestEntityTooLarge || err != nil })
	b.ReportMetric(rate, "req/s")
	b.ReportMetric(peak(), "peak-MiB")
	b.ReportMetric((peak()-idle)/benchConnections, "growth/limit")
}
