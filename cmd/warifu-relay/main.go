// Command warifu-relay publishes the events of a PostgreSQL outbox to a broker.
//
// It is a separate module, so that the server and the SDK depend on no broker client.
package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/pflag"

	"github.com/warifu/warifu/sdk/go/shared/version"
)

// errConfig marks a problem that a restart cannot fix.
var errConfig = errors.New("invalid configuration")

// errVersion reports that the arguments ask for the version.
var errVersion = errors.New("version requested")

// buildVersion is set with -ldflags "-X main.buildVersion=…". See sdk/go/shared/version.
var buildVersion string

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second signal ends the process at once
	cfg, err := parseConfig(os.Args[1:], os.Getenv)
	if errors.Is(err, errVersion) {
		_, err = fmt.Fprintln(os.Stdout, "warifu-relay", version.Binary(buildVersion))
	} else if err == nil {
		hangup := make(chan os.Signal, 1)
		signal.Notify(hangup, syscall.SIGHUP)
		err = supervise(ctx, cfg, hangup, slog.New(slog.NewJSONHandler(os.Stderr, nil)))
	}
	if err == nil || errors.Is(err, pflag.ErrHelp) {
		return
	}
	fmt.Fprintln(os.Stderr, "warifu-relay:", err)
	if errors.Is(err, errConfig) {
		os.Exit(2)
	}
	os.Exit(1)
}
