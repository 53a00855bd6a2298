package main

import (
	"context"
	"errors"
	"log/slog"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/warifu/warifu/sdk/go/shared/readlimit"
)

// reloadInterval is how often the relay looks for rotated credentials.
const reloadInterval = 2 * time.Second

// fileBytesMax limits a file with a URL or credentials. It is far above the size of a bundle of all public CAs.
const fileBytesMax = 16 << 20

// fileParameters are the URL parameters that name a certificate, a key or other credentials.
var fileParameters = []string{"sslrootcert", "sslcert", "sslkey", "passfile", "cacertfile", "certfile", "keyfile", "creds"}

// supervise runs the relay until ctx is done. It starts the relay again after a rotation or a
// hangup, because the database and broker clients read their credentials only once.
func supervise(ctx context.Context, cfg *config, hangup <-chan os.Signal, log *slog.Logger) error {
	for {
		runCtx, stop := context.WithCancel(ctx)
		changed := make(chan *config, 1)
		watched, seen := *cfg, cfg.credentials()
		go func() {
			defer stop()
			changed <- awaitRotation(runCtx, watched, seen, hangup, log)
		}()
		err := run(runCtx, cfg, log)
		if errors.Is(err, errConfig) && cfg.rotated {
			log.Error("the new credentials are unusable; waiting for another change", "error", err)
			<-runCtx.Done()
			err = nil
		}
		stop()
		next := <-changed
		if next == nil || ctx.Err() != nil {
			return err
		}
		log.Info("reconnecting with the current credentials")
		cfg = next
	}
}

// awaitRotation returns cfg with its current URLs, once they or their files differ from seen or a
// hangup arrives. It returns nil when ctx is done.
func awaitRotation(ctx context.Context, cfg config, seen []string, hangup <-chan os.Signal, log *slog.Logger) *config {
	ticker := time.NewTicker(reloadInterval)
	defer ticker.Stop()
	cfg.rotated = true
	for warned := false; ; {
		forced := false
		select {
		case <-ctx.Done():
			return nil
		case <-hangup:
			forced = true
		case <-ticker.C:
		}
		err := cfg.readURLs()
		if err == nil && (forced || !slices.Equal(seen, cfg.credentials())) {
			return &cfg
		}
		if err != nil && !warned {
			log.Warn("keeping the previous credentials", "error", err)
		}
		warned = err != nil
	}
}

// credentials returns both URLs and the contents of the files that they name.
func (c *config) credentials() []string {
	all := []string{c.databaseURL, c.brokerURL}
	for _, address := range []string{c.databaseURL, c.brokerURL} {
		_, rawQuery, _ := strings.Cut(address, "?")
		query, _ := url.ParseQuery(rawQuery) // the clients report an invalid URL
		for _, name := range fileParameters {
			if file := query.Get(name); isRegular(file) {
				text, _ := readlimit.File(file, fileBytesMax) // the clients report an unreadable file
				all = append(all, string(text))
			}
		}
	}
	return all
}

func isRegular(file string) bool {
	info, err := os.Stat(file)
	return err == nil && info.Mode().IsRegular()
}
