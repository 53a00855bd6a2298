package main

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/warifu/warifu/sdk/go/shared/readlimit"
)

// sdk/go/brokers/conformance tests the program with real brokers.

func TestInvalidConfigurationKeepsPasswordsSecret(t *testing.T) {
	env := map[string]string{"DATABASE_URL": "postgres://127.0.0.1/app", "BROKER_URL": "amqp://127.0.0.1"}
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // nothing connects
	start := func(args string) error {
		cfg, err := parseConfig(strings.Fields(args), func(name string) string { return env[name] })
		if err != nil {
			return err
		}
		return run(ctx, cfg, slog.New(slog.DiscardHandler))
	}
	if err := start(""); err != nil {
		t.Fatal(err)
	}
	for _, args := range []string{
		"--nope", "amqp://u:SECRET@h", "--workers 0", "--table a;b", "--lease 1s", "--broker-file missing", "--broker x --broker-file y",
		"--database mysql://u:SECRET@h", "--database postgres://u:SECRET%@h", "--database postgres://u:SECRET@db.invalid/shop",
		"--broker u:SECRET@h", "--broker http://u:SECRET@h", "--broker kafka://", "--broker kafka://a,", "--broker kafka://u:SECRET@h?sasl=gssapi",
		"--broker amqp://u:SECRET/x@h", "--broker amqp://u:SECRET#x@h", "--broker amqp://u:SECRET@h?exchagne=x", "--broker amqp://h?exchange=a;b",
		"--broker amqp://a,b", "--broker amqp10://h?x=1", "--broker redis://u:SECRET@h/x", "--broker nats://h?creds=missing",
		"--broker kafka://u:SECRET@h?sasl=oauthbearer", "--broker kafka://h?sasl=oauthbearer&token_url=https://127.0.0.1", "--broker kafka://u:SECRET@h?token_url=https://127.0.0.1",
		"--broker kafka://u:SECRET@h?sasl=oauthbearer&token_url=https://127.0.0.1&extension=x", "--broker kafka://h?sasl=aws-msk-iam",
		"--broker kafka+tls://u:SECRET@h?sasl=aws-msk-iam", "--database postgres://h?sslidentity=x&sslpassword=SECRET",
		"--broker sqs://h/1/queue", "--broker sqs://u:SECRET@h/1",
	} {
		if err := start(args); !errors.Is(err, errConfig) || strings.Contains(err.Error(), "SECRET") {
			t.Errorf("%s: error = %v, want errConfig without the password", args, err)
		}
	}
}

func TestURLFileOverridesTheEnvironment(t *testing.T) {
	file := filepath.Join(t.TempDir(), "url")
	if err := os.WriteFile(file, []byte("\ufeffnats://file\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	cfg, err := parseConfig([]string{"--broker-file", file}, func(name string) string { return name })
	if err != nil || cfg.brokerURL != "nats://file" || cfg.databaseURL != "DATABASE_URL" {
		t.Errorf("config = %+v, error %v; want the broker URL from the file and the database URL from the environment", cfg, err)
	}
}

func TestBrokerURLSplitsHostsButNotThePassword(t *testing.T) {
	u, err := parseBrokerURL("kafka://me:a,b%40@one:9092,[::1]:9093,three?sasl=plain")
	if err != nil {
		t.Fatal(err)
	}
	if password, _ := u.User.Password(); password != "a,b@" || u.take("sasl") != "plain" || !slices.Equal(u.hosts, []string{"one:9092", "[::1]:9093", "three"}) {
		t.Errorf("URL %v with hosts %v, want the password a,b@, sasl=plain and three hosts", u, u.hosts)
	}
}

func TestEndlessURLFileIsRefused(t *testing.T) {
	_, err := parseConfig([]string{"--database-file", "/dev/zero", "--broker", "nats://127.0.0.1"}, func(string) string { return "" })
	if !errors.Is(err, readlimit.ErrTooLarge) {
		t.Errorf("error = %v, want ErrTooLarge", err)
	}
}
