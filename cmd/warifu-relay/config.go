package main

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/warifu/warifu/cmd/internal/appdb"
	"github.com/warifu/warifu/sdk/go/outbox"
	"github.com/warifu/warifu/sdk/go/shared/readlimit"
)

const maxWorkers = 8 // each batch leases up to 8 of the outbox's 64 slots

type config struct {
	databaseURL, brokerURL string
	metricsAddress         string
	workers                int
	relay                  outbox.RelayConfig

	readDatabaseURL, readBrokerURL func() (string, error)
	rotated                        bool // the URLs were read again after startup
}

func (c *config) readURLs() error {
	var databaseErr, brokerErr error
	c.databaseURL, databaseErr = c.readDatabaseURL()
	c.brokerURL, brokerErr = c.readBrokerURL()
	return errors.Join(databaseErr, brokerErr)
}

func parseConfig(args []string, getenv func(string) string) (*config, error) {
	var cfg config
	flags := pflag.NewFlagSet("warifu-relay", pflag.ContinueOnError)
	flags.SortFlags = false
	cfg.readDatabaseURL = urlFlags(flags, "database", "postgres or cockroach", getenv)
	cfg.readBrokerURL = urlFlags(flags, "broker", brokerSchemes, getenv)
	table := flags.String("table", outbox.DefaultTable, "outbox table, optionally with a schema")
	overtake := flags.Bool("overtake-parked", false, "publish a key's later events while an earlier one is parked")
	flags.IntVar(&cfg.workers, "workers", 2, "batches to publish at the same time")
	flags.IntVar(&cfg.relay.Batch, "batch", 100, "events in a batch")
	flags.DurationVar(&cfg.relay.Poll, "poll", time.Second, "how often an idle relay checks for events")
	flags.DurationVar(&cfg.relay.PublishTimeout, "publish-timeout", 10*time.Second, "how long to wait for the broker's confirmation")
	flags.DurationVar(&cfg.relay.Lease, "lease", time.Minute, "how long a crashed relay's events wait; at least twice the publish timeout")
	flags.IntVar(&cfg.relay.AttemptsMax, "attempts-max", 20, "failed attempts after which an event is parked")
	flags.DurationVar(&cfg.relay.Retention, "retention", 24*time.Hour, "how long to keep published events")
	flags.StringVar(&cfg.metricsAddress, "metrics-listen", "", "`address` for /metrics and /healthz (default: none)")
	showVersion := flags.Bool("version", false, "print the version and exit")
	if err := flags.Parse(args); err != nil {
		return nil, fmt.Errorf("%w: %w", errConfig, err)
	}
	if *showVersion {
		return nil, errVersion
	}

	urlErr := cfg.readURLs()
	box, err := outbox.New(outbox.Config{Table: appdb.Table(cfg.databaseURL, *table)})
	cfg.relay.Outbox, err = box, errors.Join(urlErr, err)
	if flags.NArg() > 0 {
		err = errors.Join(err, errors.New("warifu-relay takes only flags; see --help"))
	}
	if cfg.workers < 1 || cfg.workers > maxWorkers {
		err = errors.Join(err, fmt.Errorf("--workers must be 1-%d", maxWorkers))
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errConfig, err)
	}
	if *overtake {
		cfg.relay.Parking = outbox.KeyGoesOn
	}
	return &cfg, nil
}

// urlFlags defines --NAME and --NAME-file, and returns a function that reads the URL after parsing.
// The variable NAME_URL is not the flag's default, because --help would print its password.
func urlFlags(flags *pflag.FlagSet, name, schemes string, getenv func(string) string) func() (string, error) {
	variable := strings.ToUpper(name) + "_URL"
	value := flags.String(name, "", fmt.Sprintf("`URL` with the scheme %s (default: $%s)", schemes, variable))
	file := flags.String(name+"-file", "", "`file` with that URL, which keeps a password off the command line; a change takes effect")
	var piped string // a pipe can be read only once
	return func() (string, error) {
		if piped != "" {
			return piped, nil
		}
		address := cmp.Or(*value, getenv(variable))
		if *file != "" {
			if *value != "" {
				return "", fmt.Errorf("set only one of --%s and --%[1]s-file", name)
			}
			text, err := readlimit.File(*file, fileBytesMax)
			if err != nil {
				return "", fmt.Errorf("--%s-file: %w", name, err)
			}
			address = strings.TrimPrefix(string(text), "\ufeff")
		}
		if address = strings.TrimSpace(address); address == "" {
			return "", fmt.Errorf("the %s URL is missing; set --%[1]s, --%[1]s-file or %s", name, variable)
		}
		if *file != "" && !isRegular(*file) {
			piped = address
		}
		return address, nil
	}
}
