package doctor

import (
	"context"
	"io"
	"net/http"
	"time"
)

// healthResponse is a response from /livez or /readyz, with any status.
type healthResponse struct {
	status int
	body   string
	date   time.Time // zero if there is no Date header
}

const healthBytesMax = 16 << 10

func get(ctx context.Context, url string) (healthResponse, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return healthResponse{}, err
	}
	req.Close = true // leave no idle connection
	resp, err := http.DefaultClient.Do(req)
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
