// Command withpostgres runs a command with WARIFU_TEST_POSTGRES set, so that
// all test processes share one server. It starts a temporary server unless the
// variable already names one.
package main

import (
	"context"
	"errors"
	"log"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"time"

	"github.com/warifu/warifu/storage/sqlstore/pgtest"
)

// stopTimeout is how long the command has to exit after an interrupt.
const stopTimeout = 30 * time.Second

func main() {
	log.SetFlags(0)
	if len(os.Args) < 2 {
		log.Fatal("usage: withpostgres COMMAND [ARGUMENT...]")
	}
	if err := run(os.Args[1], os.Args[2:]); err != nil {
		log.Fatalf("withpostgres: %v", err)
	}
}

func run(name string, args []string) (err error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	var server *pgtest.Server
	url := os.Getenv(pgtest.URLVariable) //nolint:forbidigo // a main package may read the environment
	if url != "" {
		// Attaching reports a bad URL once, before any test runs.
		server, err = pgtest.Attach(ctx, url)
	} else if server, err = pgtest.New(ctx, pgtest.SharedConfig()); err == nil {
		url = server.URL()
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, server.Close()) }()

	cmd := exec.CommandContext(ctx, name, args...) //nolint:gosec // the caller chooses the command
	cmd.Env = append(cmd.Environ(), pgtest.URLVariable+"="+url)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	cmd.WaitDelay = stopTimeout
	return cmd.Run()
}
