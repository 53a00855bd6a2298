package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/warifu/warifu/internal/balancerconf"
	"github.com/warifu/warifu/loadtest/process"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// balancer is a running proxy in front of one server.
type balancer struct {
	plainURL, tlsURL string
	trust            []string // environment that makes Go and Node trust its certificate
	pid              int
}

// balancerKind is the name of a proxy's program.
type balancerKind string

const (
	nginx   balancerKind = "nginx"   // with the shipped configuration
	traefik balancerKind = "traefik" // with its default configuration
)

func (k balancerKind) arguments(local balancerconf.Local) ([]string, error) {
	if k == traefik {
		local.Edits = balancerconf.TraefikDefaults
		return balancerconf.Traefik(local)
	}
	config, err := balancerconf.Nginx(local)
	return []string{"-p", local.Dir, "-c", config, "-g", "daemon off;"}, err
}

func (f *fixture) startBalancer(ctx context.Context, kind balancerKind, upstreamURL string) (*balancer, error) {
	plain, plainErr := process.FreePort(ctx)
	secure, secureErr := process.FreePort(ctx)
	if err := errors.Join(plainErr, secureErr); err != nil {
		return nil, err
	}
	local := balancerconf.Local{
		Root: f.root, Dir: f.subdir(string(kind)), Plain: "127.0.0.1:" + plain, TLS: "127.0.0.1:" + secure,
		Backends: []string{strings.TrimPrefix(upstreamURL, "http://")},
	}
	args, err := kind.arguments(local)
	if err != nil {
		return nil, err
	}
	program, err := balancerconf.Program(f.root, string(kind))
	if err != nil {
		return nil, err
	}
	p, err := process.Start(ctx, string(kind), local.Dir, nil, program, args...)
	if err != nil {
		return nil, err
	}
	f.cleanups = append(f.cleanups, p.Stop)
	b := &balancer{
		plainURL: "http://" + local.Plain, tlsURL: "https://" + local.TLS, pid: p.PID(),
		trust: []string{"SSL_CERT_FILE=" + local.Certificate(), "NODE_EXTRA_CA_CERTS=" + local.Certificate()},
	}
	if err := p.AwaitTCP(ctx, local.TLS); err != nil {
		return nil, err
	}
	return b, b.awaitRoute(ctx)
}

// awaitRoute waits until requests reach the server.
func (b *balancer) awaitRoute(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for {
		_, err := httpGet(ctx, b.plainURL+"/readyz")
		if err == nil {
			return nil
		}
		if backoff.Sleep(ctx, 10*time.Millisecond) != nil {
			return fmt.Errorf("the balancer does not reach the server: %w", err)
		}
	}
}
