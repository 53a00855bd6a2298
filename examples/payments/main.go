// Command payments kills a worker twice while it checks orders out, and checks that each order
// has one of each effect. worker.go is the application. This file plays its broker and supervisor.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	workers         = 3 // all but the last are killed
	ordersPerWorker = 20
	redeliveryDelay = time.Second
)

func main() {
	var err error
	if len(os.Args) == 3 && os.Args[1] == "worker" {
		err = runWorker(context.Background(), &providerAPI{url: os.Args[2]})
	} else {
		err = run()
	}
	if err != nil {
		log.Fatal(err)
	}
}

type scenario struct {
	provider   provider
	orders     []string
	replies    map[string]string // the latest worker's, by order
	deliveries int
	healthURL  string // the latest worker's
}

type reply struct{ order, action string }

func run() error {
	s := &scenario{provider: provider{keys: map[string]bool{}, effects: map[string]map[string]int{"reservations": {}, "charges": {}, "mails": {}}}}
	for n := 1; n <= workers; n++ {
		for range ordersPerWorker {
			s.orders = append(s.orders, fmt.Sprintf("order-%02d", len(s.orders)+1))
		}
		fmt.Printf("worker %d gets %d orders\n", n, len(s.orders))
		if err := s.supervise(n); err != nil {
			return err
		}
	}
	return s.check()
}

// supervise runs a worker process until every order is acknowledged or stalled at a provider.
func (s *scenario) supervise(number int) error {
	kill, replies := number < workers, make(chan reply)
	server := httptest.NewServer(s.provider.handler(func(r *http.Request, point string) bool {
		order := r.PathValue("order")
		if !kill || point != stallPoints[(slices.Index(s.orders, order)+2*number)%len(stallPoints)] {
			return false
		}
		send(r.Context(), replies, reply{order, point})
		<-r.Context().Done()
		return true
	}))
	defer server.Close()
	var reader sync.WaitGroup
	defer reader.Wait()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()

	worker := exec.CommandContext(ctx, os.Args[0], "worker", server.URL)
	worker.Env, worker.Stderr = append(os.Environ(), "HEALTH_ADDRESS=127.0.0.1:0"), os.Stderr
	in, inErr := worker.StdinPipe()
	out, outErr := worker.StdoutPipe()
	if err := errors.Join(inErr, outErr, worker.Start()); err != nil {
		return err
	}
	reader.Go(func() {
		for lines := bufio.NewScanner(out); lines.Scan(); {
			order, action, _ := strings.Cut(lines.Text(), " ")
			send(ctx, replies, reply{order, action})
		}
		send(ctx, replies, reply{action: "EXITED"})
	})
	err := s.deliver(ctx, bufio.NewWriter(in), replies)
	if err == nil {
		err = probe(ctx, s.healthURL)
	}
	if err == nil && !kill {
		return errors.Join(in.Close(), worker.Wait())
	}
	err = errors.Join(err, worker.Process.Kill()) // SIGKILL
	fmt.Printf("  %v\n", worker.Wait())
	for _, point := range stallPoints {
		fmt.Printf("  %2d orders were cut off %s\n", s.count(point), point)
	}
	return err
}

// deliver sends every order, and again after each NACK.
func (s *scenario) deliver(ctx context.Context, worker *bufio.Writer, replies <-chan reply) error {
	s.replies = map[string]string{}
	for due, next := s.orders, time.After(0); len(s.replies) < len(s.orders); {
		select {
		case <-next:
			for _, order := range due {
				_, _ = fmt.Fprintln(worker, order) // Flush reports any error
				s.deliveries++
			}
			if err := worker.Flush(); err != nil {
				return err
			}
			due, next = nil, time.After(redeliveryDelay)
		case r := <-replies:
			switch r.action {
			case "EXITED":
				return errors.New("the worker exited early")
			case "HEALTH":
				s.healthURL = r.order
			case "NACK":
				due = append(due, r.order)
			default:
				s.replies[r.order] = r.action
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

func (s *scenario) check() error {
	var errs []error
	p := &s.provider
	fmt.Printf("\nlookups: %d found a charge, %d found none\n", p.found, p.missing)
	fmt.Printf("orders: %d\ndeliveries: %d\n", len(s.orders), s.deliveries)
	for _, kind := range []string{"reservations", "charges", "mails"} {
		total := 0
		for _, order := range s.orders {
			n := p.effects[kind][order]
			if total += n; n != 1 || s.replies[order] != "ACK" {
				errs = append(errs, fmt.Errorf("%s has %d %s and ended with %s", order, n, kind, s.replies[order]))
			}
		}
		fmt.Printf("%s: %d\n", kind, total)
	}
	return errors.Join(errs...)
}

func (s *scenario) count(action string) (n int) {
	for _, a := range s.replies {
		if a == action {
			n++
		}
	}
	return n
}

func send(ctx context.Context, to chan<- reply, r reply) {
	select {
	case to <- r:
	case <-ctx.Done():
	}
}
