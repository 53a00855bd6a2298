package main

import (
	"errors"
	"log/slog"
	"net"
	"slices"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/warifu/warifu/internal/subprocess"
	"github.com/warifu/warifu/sdk/go/outbox"
)

// A refusal must count as an outage, so that the event waits in the outbox and is never parked.
func TestRelayPublishesOnlyToARedisThatKeepsWhatItConfirms(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("integration tier: needs redis-server")
	}
	durable := []string{"--appendonly", "yes", "--appendfsync", "always"}
	for name, c := range map[string]struct {
		flags []string
		query string
		want  error
	}{
		"default settings": {nil, "", outbox.ErrUnavailable},
		"sync each second": {durable[:2], "", outbox.ErrUnavailable},
		"no log":           {durable[2:], "", outbox.ErrUnavailable},
		"CONFIG forbidden": {slices.Concat(durable, []string{"--user", "default", "on", "nopass", "~*", "+@all", "-config"}), "", outbox.ErrUnavailable},
		"durable":          {durable, "", nil},
		"risk accepted":    {nil, "?durability=unchecked", nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			port := subprocess.MustFreePort(t)
			address := net.JoinHostPort("127.0.0.1", port)
			flags := append([]string{"--bind", "127.0.0.1", "--port", port, "--dir", t.TempDir()}, c.flags...)
			subprocess.MustStart(t, subprocess.Command("redis-server", flags...)).MustAwaitTCP(t, address)
			p, err := newPublisher(t.Context(), "redis://"+address+c.query, slog.New(slog.DiscardHandler))
			if err != nil {
				t.Fatal(err)
			}
			defer p.close()
			err = errors.Join(p.Publish(t.Context(), []outbox.Message{{ID: "e", Topic: "orders", Body: []byte("x")}})...)
			t.Log(err)

			client := redis.NewClient(&redis.Options{Addr: address})
			defer func() { _ = client.Close() }()
			entries, lenErr := client.XLen(t.Context(), "orders").Result()
			if !errors.Is(err, c.want) || lenErr != nil || (entries == 1) != (c.want == nil) {
				t.Errorf("Publish = %v, and the stream has %d entries (%v); want %v", err, entries, lenErr, c.want)
			}
		})
	}
}
