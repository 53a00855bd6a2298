package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/warifu/warifu/loadtest/measure"
	"github.com/warifu/warifu/loadtest/process"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// cpu is the CPU time of the server's process, in seconds.
func (t *target) cpu() (float64, error) { return process.CPUSeconds(t.pid) }

// awaitIdle waits up to a minute for a process to stop using CPU time.
func awaitIdle(ctx context.Context, cpu func() (float64, error)) error {
	const tries, idleSeconds = 20, 0.05 // one Settle takes at most 3 s
	for range tries {
		if spent, err := process.Settle(ctx, cpu); err != nil || spent < idleSeconds {
			return err
		}
	}
	return nil
}

// valueOf returns the number after name, on the first line that starts with name.
func valueOf(text []byte, name string) (float64, error) {
	for line := range strings.Lines(string(text)) {
		if fields := strings.Fields(line); len(fields) > 1 && fields[0] == name {
			return strconv.ParseFloat(fields[1], 64)
		}
	}
	return 0, fmt.Errorf("no value for %q", name)
}

// readProc reads one number from a file in the server's /proc directory.
func (t *target) readProc(file, name string) (float64, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", t.pid, file))
	if err != nil {
		return 0, err
	}
	return valueOf(text, name)
}

func httpGet(ctx context.Context, url string) ([]byte, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return nil, err
	}
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close() //nolint:errcheck // the body is only read
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("GET %s: %s", url, response.Status)
	}
	return io.ReadAll(response.Body)
}

func (t *target) filterReady(ctx context.Context) (float64, error) {
	return t.metric(ctx, "warifu_filter_ready")
}

func (t *target) metric(ctx context.Context, name string) (float64, error) {
	text, err := httpGet(ctx, t.metrics+"/metrics")
	if err != nil {
		return 0, err
	}
	return valueOf(text, name)
}

// awaitFilter waits up to ten minutes for the server's Bloom filter. A timeout is not an error,
// because the reports show whether the filter was ready.
func (t *target) awaitFilter(ctx context.Context) error {
	for began := time.Now(); time.Since(began) < 10*time.Minute; {
		if ready, err := t.filterReady(ctx); err != nil || ready == 1 {
			return err
		}
		if err := backoff.Sleep(ctx, 250*time.Millisecond); err != nil {
			return err
		}
	}
	return nil
}

// recordState adds the server's peak RSS and the state of its filter to a sample.
func (t *target) recordState(ctx context.Context, s *measure.Sample) error {
	kib, err := t.readProc("status", "VmHWM:")
	if err != nil {
		return err
	}
	s.Extra[peakMiB] = kib / 1024
	s.Extra[filterReady], err = t.filterReady(ctx)
	return err
}

// fetchProfile waits for the benchmark's warm-up to end, and then saves a CPU profile of a server.
func fetchProfile(ctx context.Context, base string, plan measure.Plan, file string) error {
	if err := backoff.Sleep(ctx, plan.Warm); err != nil {
		return err
	}
	profile, err := httpGet(ctx, fmt.Sprintf("%s/debug/pprof/profile?seconds=%d", base, max(1, int(plan.Window.Seconds()))))
	if err != nil {
		return fmt.Errorf("profile: %w", err)
	}
	return os.WriteFile(file, profile, 0o600)
}
