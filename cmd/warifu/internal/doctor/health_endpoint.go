package doctor

import (
	"context"
	"io"
	"net/http"
	"strings"
	"time"
)

// healthResponse is a response from /livez or /readyz, with any status.
type healthResponse struct {
	status int
	body   string
	date   time.Time // zero if there is no Date header
}

const healthBytesMax = 16 << 10

// get requests a health endpoint with the command's TLS settings and no API key.
func (d *doctor) get(ctx context.Context, path string) (healthResponse, error) {
	transport, err := d.client.RoundTripper()
	if err != nil {
		return healthResponse{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, d.client.Timeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, strings.TrimSuffix(d.client.Server(), "/")+path, nil)
	if err != nil {
		return healthResponse{}, err
	}
	req.Close = true // leave no idle connection
	resp, err := (&http.Client{Transport: transport}).Do(req)
	if err != nil {
		return healthResponse{}, err
	}
	defer resp.Body.Close() //nolint:errcheck // the body is only read
	body, err := io.ReadAll(io.LimitReader(resp.Body, healthBytesMax))
	if err != nil {
		return healthResponse{}, err
	}
	out := healthResponse{status: resp.StatusCode, body: string(body)}
	if date, err := http.ParseTime(resp.Header.Get("Date")); err == nil {
		out.date = date
	}
	return out, nil
}
