// Package promtest runs a real Prometheus for tests. `make .tools/bin/prometheus` installs it.
package promtest

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/warifu/warifu/internal/subprocess"
)

const program = ".tools/bin/prometheus"

// Prometheus is a running server. It stops when its test ends.
type Prometheus struct {
	*subprocess.Process
	URL string
	t   testing.TB
}

// Start runs Prometheus with the file prometheus.yml of dir, and waits until it answers queries. It
// starts to scrape about five seconds later.
func Start(t testing.TB, dir string, flags ...string) *Prometheus {
	t.Helper()
	address := "127.0.0.1:" + subprocess.MustFreePort(t)
	cmd := subprocess.Command(find(t), append(flags, "--config.file=prometheus.yml", "--web.listen-address="+address)...)
	cmd.Dir = dir
	p := &Prometheus{Process: subprocess.MustStart(t, cmd), URL: "http://" + address, t: t}
	p.MustAwaitOutput(t, "Server is ready to receive web requests")
	return p
}

// find looks for the program in the working directory and its parents.
func find(t testing.TB) string {
	t.Helper()
	dir, err := os.Getwd()
	for ; err == nil && dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, program)); err == nil {
			return filepath.Join(dir, program)
		}
	}
	t.Fatalf("Prometheus is missing: run `make %s`", program)
	return ""
}

// Query returns the current value of each series that an expression selects.
func (p *Prometheus) Query(expr string) []float64 {
	p.t.Helper()
	values, err := p.query(expr)
	if err != nil {
		p.t.Fatalf("query %s: %v", expr, err)
	}
	return values
}

// Firing reports whether an alert is firing.
func (p *Prometheus) Firing(alert string) bool {
	p.t.Helper()
	return len(p.Query(fmt.Sprintf(`ALERTS{alertname=%q,alertstate="firing"}`, alert))) > 0
}

func (p *Prometheus) query(expr string) (values []float64, err error) {
	req, err := http.NewRequestWithContext(p.t.Context(), http.MethodGet, p.URL+"/api/v1/query?query="+url.QueryEscape(expr), nil)
	if err != nil {
		return nil, err
	}
	req.Close = true // leave no idle connection
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, res.Body.Close()) }()
	var reply struct {
		Error string
		Data  struct {
			Result []struct{ Value [2]json.Number }
		}
	}
	if err := json.NewDecoder(res.Body).Decode(&reply); err != nil {
		return nil, err
	}
	if reply.Error != "" {
		return nil, errors.New(reply.Error)
	}
	for _, series := range reply.Data.Result {
		value, err := strconv.ParseFloat(series.Value[1].String(), 64)
		if err != nil {
			return nil, err
		}
		values = append(values, value)
	}
	return values, nil
}
