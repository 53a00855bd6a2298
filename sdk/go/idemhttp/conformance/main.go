// Command conformance runs a test server for the cases of sdk/vectors/http.json, using the idemhttp
// middleware in one Go web framework. The TypeScript tests send the same HTTP requests to it and to
// every other implementation of the middleware.
//
// Usage: conformance [go | echo | echo5 | gin | upstream]
//
// "upstream" serves the handler without the middleware, to run behind `warifu proxy`. The others
// read WARIFU_URL and WARIFU_API_KEY. The command prints its URL and serves until its standard
// input closes.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
)

func main() {
	framework := "go"
	if len(os.Args) > 1 {
		framework = os.Args[1]
	}
	if err := run(framework); err != nil {
		fmt.Fprintln(os.Stderr, "conformance:", err)
		os.Exit(1) //nolint:forbidigo // this is a test program
	}
}

func run(framework string) error {
	client, err := warifu.New("")
	if err != nil {
		return err
	}
	defer func() { _ = client.Close() }()
	handler, err := newHandler(client, framework)
	if err != nil {
		return err
	}
	var listen net.ListenConfig
	l, err := listen.Listen(context.Background(), "tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	srv := &http.Server{Handler: handler, ReadHeaderTimeout: time.Minute, ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)}
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		_ = srv.Close()
	}()
	_, _ = fmt.Fprintln(os.Stdout, "http://"+l.Addr().String())
	if err := srv.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}
