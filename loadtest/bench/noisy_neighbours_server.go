package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/pebble"
)

// The installation for the noisy-neighbor experiment, which measures one tenant's performance while
// another (noisy) tenant exceeds its quota.
const (
	platformTenants   = 1000
	platformConsumers = 10 // per tenant
	platformQuota     = 1_000_000
	noisyQuota        = 100 // claims per second allowed to the noisy tenant
)

// platformServer is a server with the API keys of the measured tenant and the noisy tenant.
type platformServer struct {
	handler       http.Handler
	key, noisyKey string
	run           func(context.Context) error
}

// rolePlatform is the role of a child process that runs a multi-tenant server.
const rolePlatform = "platform"

// servePlatform serves on a free loopback port until ctx is done. It first prints its URL and
// the API keys of the measured tenant and the noisy tenant.
func servePlatform(ctx context.Context, j *job, out io.Writer) error {
	return withStore(ctx, j, func(ctx context.Context, store *pebble.Store) (err error) {
		s, err := newPlatformServer(store)
		if err != nil {
			return err
		}
		var lc net.ListenConfig
		listener, err := lc.Listen(ctx, "tcp", "127.0.0.1:0")
		if err != nil {
			return err
		}
		ctx, cancel := context.WithCancel(ctx)
		ended := make(chan error, 1)
		go func() { ended <- s.run(ctx) }()
		defer func() {
			cancel()
			err = errors.Join(err, <-ended)
		}()
		api := server.NewHTTPServer(s.handler)
		stop := context.AfterFunc(ctx, func() { _ = api.Close() }) // the measurement is over, so there is no need to drain
		defer stop()
		if _, err := fmt.Fprintf(out, "http://%s %s %s\n", listener.Addr(), s.key, s.noisyKey); err != nil {
			return errors.Join(err, listener.Close())
		}
		if err := api.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
			return err
		}
		return nil
	})
}

// newPlatformServer builds a server whose tenants all have quotas and declared consumers.
func newPlatformServer(store *pebble.Store) (*platformServer, error) {
	s := &platformServer{}
	var configs []tenant.Config
	for id := range claim.TenantID(platformTenants) {
		text, key := tenant.NewKey("bench")
		c := tenant.Config{ID: id + 1, Name: fmt.Sprint("tenant-", id), Keys: []tenant.Key{key}, Consumers: []tenant.ConsumerConfig{{Name: consumer}}}
		for n := range platformConsumers - 1 {
			c.Consumers = append(c.Consumers, tenant.ConsumerConfig{Name: fmt.Sprint("consumer-", n)})
		}
		configs = append(configs, c)
		switch id {
		case platformTenants / 2:
			s.key = text
		case platformTenants / 3:
			s.noisyKey = text
		}
	}
	table, err := tenant.NewTable(configs)
	if err != nil {
		return nil, err
	}
	noisy, _ := table.TenantByID(platformTenants/3 + 1)
	noisy.Limits.ItemsPerSecond = noisyQuota // safe, because the table is not shared yet
	began := time.Now()
	quotas, err := quota.New(quota.Config{Monotonic: func() time.Duration { return time.Since(began) }})
	if err != nil {
		return nil, err
	}
	srv, err := server.New(server.Config{
		Store: store, Directory: tenant.NewDirectory(table), Clock: time.Now, Quotas: quotas, QuotaDefaults: quota.Limits{
			Requests: platformQuota, Items: platformQuota, LiveLeases: 1 << 40, Keys: 1 << 40, Bytes: 1 << 50,
		},
	})
	if err != nil {
		return nil, err
	}
	s.handler, s.run = srv.Handler(), srv.Run
	return s, nil
}

// startPlatform runs servePlatform in a child process. It also returns the noisy tenant's API key.
func (f *fixture) startPlatform(ctx context.Context) (t *target, noisy string, err error) {
	c, err := startChild(ctx, &job{Role: rolePlatform, Dir: f.subdir(rolePlatform)})
	if err != nil {
		return nil, "", err
	}
	f.cleanups = append(f.cleanups, c.stop)
	line, err := bufio.NewReader(c.out).ReadString('\n')
	words := strings.Fields(line)
	if err != nil || len(words) != 3 {
		return nil, "", fmt.Errorf("platform: unexpected output %q: %w", line, err)
	}
	return &target{url: words[0], key: words[1], pid: c.cmd.Process.Pid}, words[2], nil
}
