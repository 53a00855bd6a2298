package main

import (
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"
	"time"

	"github.com/warifu/warifu/internal/backoff"
)

// createTenants returns one API key for each of n new tenants.
func (f *fixture) createTenants(ctx context.Context, t *target, n int) (keys []string, err error) {
	env := []string{"WARIFU_URL=" + t.url, "WARIFU_API_KEY_FILE=" + filepath.Join(f.dir, "warifu-data", "dev-platform.key")}
	for i := range n {
		name := fmt.Sprint("team-", i)
		if _, err := f.cli(ctx, env, "tenants", "create", name, "--reason", "benchmark", "--yes"); err != nil {
			return nil, err
		}
		out, err := f.cli(ctx, env, "keys", "create", "--tenant", name, "--scope", "claim", "--reason", "benchmark", "--yes", "-o", "json")
		if err != nil {
			return nil, err
		}
		var key struct{ Secret string }
		if err := json.Unmarshal(out, &key); err != nil {
			return nil, fmt.Errorf("read the key of %s: %w", name, err)
		}
		keys = append(keys, key.Secret)
	}
	return keys, f.awaitAudits(ctx, t, 1+n) // warifu dev has a tenant of its own
}

// awaitAudits waits for the first usage audit of that many tenants. On an empty store it ends at
// once. Under full load it would follow the growing store through several rounds.
func (f *fixture) awaitAudits(ctx context.Context, t *target, tenants int) error {
	if f.opts.quick {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	for {
		audits, err := t.metric(ctx, "warifu_census_tenants_total")
		if err == nil && int(audits) >= tenants {
			return nil
		}
		if err == nil {
			err = backoff.Sleep(ctx, 100*time.Millisecond)
		}
		if err != nil {
			return fmt.Errorf("wait for the first usage audits: %w", err)
		}
	}
}
