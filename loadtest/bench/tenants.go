package main

import (
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"

	"github.com/warifu/warifu/loadtest/internal/audit"
)

// createTenants is addTenants, and then waits for the tenants' first usage audits.
func (f *fixture) createTenants(ctx context.Context, t *target, n int, scopes string) ([]string, error) {
	keys, err := f.addTenants(ctx, t, n, scopes)
	if err != nil {
		return nil, err
	}
	return keys, f.awaitAudits(ctx, t, 1+n) // warifu dev has a tenant of its own
}

// addTenants returns one API key for each of n new tenants.
func (f *fixture) addTenants(ctx context.Context, t *target, n int, scopes string) (keys []string, err error) {
	env := []string{"WARIFU_URL=" + t.url, "WARIFU_API_KEY_FILE=" + filepath.Join(f.dir, "warifu-data", "dev-platform.key")}
	for i := range n {
		name := fmt.Sprint("team-", i)
		if _, err := f.cli(ctx, env, "tenants", "create", name, "--reason", "benchmark", "--yes"); err != nil {
			return nil, err
		}
		out, err := f.cli(ctx, env, "keys", "create", "--tenant", name, "--scope", scopes, "--reason", "benchmark", "--yes", "-o", "json")
		if err != nil {
			return nil, err
		}
		var key struct{ Secret string }
		if err := json.Unmarshal(out, &key); err != nil {
			return nil, fmt.Errorf("read the key of %s: %w", name, err)
		}
		keys = append(keys, key.Secret)
	}
	return keys, nil
}

func (f *fixture) awaitAudits(ctx context.Context, t *target, tenants int) error {
	if f.opts.quick {
		return nil
	}
	return audit.Wait(ctx, t.metrics, tenants)
}
