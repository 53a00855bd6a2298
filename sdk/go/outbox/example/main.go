// Command example sells from a stock that another service keeps, with no broker
// between them, and can be killed at any step it prints:
//
//	go run ./sdk/go/outbox/example -dir /tmp/sale -step   # kill -9 it, run it again
//
// The shop writes each order and its event in one transaction of its own database.
// A relay posts the events over HTTP. The stock takes them out of an inbox in its
// database, in the transaction that changes the quantity. Whatever is killed in
// between, every committed order is taken from the stock once, in the order of each
// customer's purchases.
package main

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"sync"
	"time"

	_ "modernc.org/sqlite"

	"github.com/warifu/warifu/sdk/go/outbox"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

func main() {
	if err := run(context.Background(), os.Args[1:], os.Stdin, os.Stdout); err != nil {
		log.Fatal(err)
	}
}

// run returns when every order has been sold and taken from the stock.
func run(ctx context.Context, args []string, in io.Reader, out io.Writer) error {
	flags := flag.NewFlagSet("example", flag.ContinueOnError)
	dir := flags.String("dir", ".", "where the two databases are")
	orders := flags.Int("orders", 3, "how many orders the shop sells, those of earlier runs included")
	step := flags.Bool("step", false, "wait for Enter at every step")
	lease := flags.Duration("lease", 4*time.Second, "how long what a killed relay had taken stays with it")
	if err := flags.Parse(args); err != nil {
		return fmt.Errorf("read the flags: %w", err)
	}
	say := &steps{out: out}
	if *step {
		say.in = in
	}
	stock, err := openStock(ctx, filepath.Join(*dir, "stock.db"), say)
	if err != nil {
		return err
	}
	defer func() { _ = stock.db.Close() }()
	shop, err := openShop(ctx, filepath.Join(*dir, "shop.db"), say)
	if err != nil {
		return err
	}
	defer func() { _ = shop.db.Close() }()
	return sell(ctx, shop, stock, *orders, *lease)
}

// sell runs the three parts, which would be three programs elsewhere.
func sell(ctx context.Context, shop *shop, stock *stock, orders int, lease time.Duration) (err error) {
	var lc net.ListenConfig
	listener, err := lc.Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return fmt.Errorf("listen: %w", err)
	}
	server := &http.Server{Handler: stock, ReadHeaderTimeout: time.Second}
	relay, err := outbox.NewRelay(outbox.RelayConfig{
		Outbox: shop.box, DB: sqltx.SQLite(shop.db), Publisher: &poster{url: "http://" + listener.Addr().String(), say: shop.say},
		Lease: lease, PublishTimeout: lease / 2, Poll: 20 * time.Millisecond,
	})
	if err != nil {
		return errors.Join(err, listener.Close())
	}
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { _ = server.Serve(listener) })
	running.Go(func() { _ = relay.Run(ctx) })
	defer func() {
		cancel()
		err = errors.Join(err, server.Close())
		running.Wait()
	}()
	if err := shop.sellUpTo(ctx, orders, relay.Wake); err != nil {
		return err
	}
	return shop.awaitDelivery(ctx)
}

// steps are printed one at a time; with in, the program stands still at each
// until a line is read.
type steps struct {
	mu  sync.Mutex
	out io.Writer
	in  io.Reader
}

func (s *steps) reached(format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, _ = fmt.Fprintf(s.out, format+"\n", args...)
	for b := make([]byte, 1); s.in != nil && b[0] != '\n'; {
		if _, err := s.in.Read(b); err != nil {
			return
		}
	}
}

// fileURI escapes a path for SQLite, which ends the file name at a "?" or "#".
func fileURI(path string) string { return "file:" + (&url.URL{Path: path}).EscapedPath() }

// open creates tables in a database that keeps what it has committed.
func open(ctx context.Context, file string, ddl ...string) (*sql.DB, error) {
	db, err := sql.Open("sqlite", fileURI(file)+"?_pragma=busy_timeout(5000)&_pragma=journal_mode(WAL)")
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", file, err)
	}
	for _, statement := range ddl {
		if _, err := db.ExecContext(ctx, statement); err != nil {
			return nil, errors.Join(fmt.Errorf("create the tables of %s: %w", file, err), db.Close())
		}
	}
	return db, nil
}
