// Command demo kills a worker on NATS JetStream and compares deliveries with effects.
// Run it with make demo-nats.
package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	natsjs "github.com/nats-io/nats.go/jetstream"

	"github.com/warifu/warifu/sdk/go/brokers/conformance/internal/local"
)

const (
	events     = 300
	duplicates = 100
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		log.Fatal(err)
	}
}

func run(args []string) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	switch {
	case len(args) == 3 && args[0] == "worker":
		return work(ctx, args[1], args[2])
	case len(args) != 2:
		return errors.New("usage: demo WARIFU_BINARY NATS_SERVER_BINARY")
	}
	dir, err := os.MkdirTemp("", "warifu-demo-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir) //nolint:errcheck // temporary
	server, err := local.StartWarifu(ctx, args[0], dir)
	if err != nil {
		return err
	}
	defer server.Kill()
	if err := server.Declare(ctx, "inventory", "--on-lease-loss", "HOLD", "--lease-default", "3s"); err != nil {
		return err
	}
	port := local.FreePort(ctx)
	broker := &local.Process{Args: []string{args[1], "-js", "-a", "127.0.0.1", "-p", port, "-sd", dir}, Log: filepath.Join(dir, "nats.log")}
	if err := broker.Serve(ctx, "127.0.0.1:"+port); err != nil {
		return err
	}
	defer broker.Kill()
	return play(ctx, os.Stdout, server, "nats://127.0.0.1:"+port, dir)
}

func play(ctx context.Context, out io.Writer, server *local.Warifu, url, dir string) error {
	say := func(format string, args ...any) { _, _ = fmt.Fprintf(out, format+"\n", args...) }
	conn, err := nats.Connect(url)
	if err != nil {
		return err
	}
	defer conn.Close()
	orders, err := publish(ctx, conn)
	if err != nil {
		return err
	}
	say("Published %d events, and %d of them a second time.", events, duplicates)

	self, err := os.Executable()
	if err != nil {
		return err
	}
	ledger := filepath.Join(dir, "effects")
	effects := func() []string {
		text, _ := os.ReadFile(ledger) // missing until the worker starts
		return strings.Fields(string(text[:bytes.LastIndexByte(text, '\n')+1]))
	}
	worker := &local.Process{Args: []string{self, "worker", url, ledger}, Env: server.ClientEnv(), Log: filepath.Join(dir, "worker.log")}
	defer worker.Kill()
	if err := errors.Join(worker.Start(), local.Await(ctx, func() bool { return len(effects()) >= events/3 })); err != nil {
		return fmt.Errorf("%w\n%s", err, worker.Output())
	}
	worker.Kill()
	say("Killed the worker with SIGKILL after %d effects. Starting another.", len(effects()))

	var deliveries uint64
	operator := &local.Operator{Warifu: server, Consumer: "inventory"}
	if err := worker.Start(); err != nil {
		return err
	}
	var failure error
	err = local.Await(ctx, func() bool {
		var info *natsjs.ConsumerInfo
		if info, failure = orders.Info(ctx); failure == nil {
			deliveries, failure = info.Delivered.Consumer, operator.Resolve(ctx, effects)
		}
		return failure != nil || len(effects()) >= events && info.NumPending == 0 && info.NumAckPending == 0 && operator.Open == 0
	})
	if err := errors.Join(err, failure); err != nil {
		return fmt.Errorf("%w\n%s", err, worker.Output())
	}
	say("The kill left %d events in doubt. The loop parked them, and an operator resolved them from the ledger.", operator.Resolved)

	all := effects()
	distinct := len(slices.Compact(slices.Sorted(slices.Values(all))))
	say("\ndeliveries %4d\neffects    %4d\nlost       %4d\ndoubled    %4d", deliveries, len(all), events-distinct, len(all)-distinct)
	if distinct != events || len(all) != events {
		return errors.New("an event was lost or doubled")
	}
	return nil
}

func publish(ctx context.Context, conn *nats.Conn) (natsjs.Consumer, error) {
	js, err := natsjs.New(conn)
	if err != nil {
		return nil, err
	}
	for name, subject := range map[string]string{"ORDERS": "orders", "WARIFU": "warifu.>"} {
		if _, err := js.CreateStream(ctx, natsjs.StreamConfig{Name: name, Subjects: []string{subject}, MaxAge: time.Hour}); err != nil {
			return nil, err
		}
	}
	for i := range events + duplicates {
		if _, err := js.Publish(ctx, "orders", fmt.Appendf(nil, `{"id":"order-%d"}`, i%events)); err != nil {
			return nil, err
		}
	}
	return js.CreateConsumer(ctx, "ORDERS", natsjs.ConsumerConfig{Durable: "inventory", AckWait: 2 * time.Second})
}
