package main

import (
	"context"
	"errors"
	"strings"

	"github.com/warifu/warifu/internal/balancerconf"
	"github.com/warifu/warifu/loadtest/process"
)

// nginx is a running proxy with the shipped configuration.
type nginx struct {
	plainURL, tlsURL string
	trust            []string // environment that makes Go and Node trust its certificate
	pid              int
}

func (f *fixture) startNginx(ctx context.Context, upstreamURL string) (*nginx, error) {
	plain, plainErr := process.FreePort(ctx)
	secure, secureErr := process.FreePort(ctx)
	if err := errors.Join(plainErr, secureErr); err != nil {
		return nil, err
	}
	local := balancerconf.Local{
		Root: f.root, Dir: f.subdir("nginx"), Plain: "127.0.0.1:" + plain, TLS: "127.0.0.1:" + secure,
		Backends: []string{strings.TrimPrefix(upstreamURL, "http://")},
	}
	config, err := balancerconf.Nginx(local)
	if err != nil {
		return nil, err
	}
	p, err := process.Start(ctx, "nginx", local.Dir, nil, balancerconf.Program("nginx"), "-p", local.Dir, "-c", config, "-g", "daemon off;")
	if err != nil {
		return nil, err
	}
	f.cleanups = append(f.cleanups, p.Stop)
	return &nginx{
		plainURL: "http://" + local.Plain, tlsURL: "https://" + local.TLS, pid: p.PID(),
		trust: []string{"SSL_CERT_FILE=" + local.Certificate(), "NODE_EXTRA_CA_CERTS=" + local.Certificate()},
	}, p.AwaitTCP(ctx, local.TLS)
}
