package inbox

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/warifu/warifu/sdk/go/sqltx"
)

// Config configures an [Inbox]. Only RedeliveryWindow is required.
type Config struct {
	// Table is the name that was passed to [DDL]. It may include a schema, as in
	// "app.seen". Default: [DefaultTable].
	Table string
	// RedeliveryWindow is how long after its first delivery an event can arrive
	// again, including dead-letter redrives. It must be between 1 s and 400 days.
	// The command "warifu plan window" calculates it from your broker's settings.
	RedeliveryWindow time.Duration
	// Retention is the minimum time for which a record is kept. It must be between
	// RedeliveryWindow and 800 days. Raising it does not restore deleted records.
	// Default: twice RedeliveryWindow.
	Retention time.Duration
	// MaxBody is the largest result body to store, in bytes, up to 16 MiB. For a larger
	// body, the inbox stores the outcome and marks the body as [warifu.TooLarge].
	// Default: 256 KiB.
	MaxBody int
	// KeepRejectedWrites commits a handler's changes together with its rejection, such as an
	// audit row or an outbox event. By default they are undone. Inboxes with and without it can
	// share a table.
	KeepRejectedWrites bool
	// Attempts is how many times [Run] tries a transaction, from 1 to 100. Default: 10.
	Attempts int
	// SweepEvery is the interval between the sweeps of RunSweeper. Default: 1 minute.
	SweepEvery time.Duration
	// SweepBatch is the maximum number of records that RunSweeper deletes in one
	// statement, from 1 to 10,000. Default: 500, which RunSweeper raises up to 10,000
	// while there is a backlog and statements are fast.
	SweepBatch int
	// Logger receives a warning for each failed sweep. Default: slog.Default().
	Logger *slog.Logger
}

const (
	windowMin       = time.Second
	windowMax       = 400 * 24 * time.Hour
	maxBodyDefault  = 256 << 10
	maxBodyMax      = 16 << 20
	attemptsDefault = 10
	attemptsMax     = 100
	sweepEvery      = time.Minute
	sweepBatch      = 500
	sweepBatchMax   = 10_000
)

func (c *Config) setDefaults() {
	c.Table = cmp.Or(c.Table, DefaultTable)
	c.Retention = cmp.Or(c.Retention, 2*c.RedeliveryWindow)
	c.MaxBody = cmp.Or(c.MaxBody, maxBodyDefault)
	c.Attempts = cmp.Or(c.Attempts, attemptsDefault)
	c.SweepEvery = cmp.Or(c.SweepEvery, sweepEvery)
	c.SweepBatch = cmp.Or(c.SweepBatch, sweepBatch)
	c.Logger = cmp.Or(c.Logger, slog.Default())
}

func (c *Config) validate() error {
	errs := []error{table.Check(c.Table)}
	add := func(ok bool, format string, args ...any) {
		if !ok {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	add(c.RedeliveryWindow >= windowMin && c.RedeliveryWindow <= windowMax,
		"RedeliveryWindow %s must be between %s and 400d; set it to how long the source can redeliver an event", c.RedeliveryWindow, windowMin)
	add(c.Retention >= c.RedeliveryWindow,
		"Retention %s is shorter than the redelivery window of %s, so a late redelivery would run again", c.Retention, c.RedeliveryWindow)
	add(c.Retention <= 2*windowMax, "Retention %s must be at most 800d", c.Retention)
	add(c.MaxBody >= 1 && c.MaxBody <= maxBodyMax, "MaxBody %d must be between 1 and %d bytes", c.MaxBody, maxBodyMax)
	add(c.Attempts >= 1 && c.Attempts <= attemptsMax, "Attempts %d must be between 1 and %d", c.Attempts, attemptsMax)
	add(c.SweepEvery >= time.Millisecond, "SweepEvery %s must be at least 1ms", c.SweepEvery)
	add(c.SweepBatch >= 1 && c.SweepBatch <= sweepBatchMax, "SweepBatch %d must be between 1 and %d", c.SweepBatch, sweepBatchMax)
	return errors.Join(errs...)
}

// New validates c and returns an inbox. The error lists every invalid setting. New
// does not access the database or start any goroutines.
func New(c Config) (*Inbox, error) {
	batchMax := cmp.Or(c.SweepBatch, sweepBatchMax)
	c.setDefaults()
	if err := c.validate(); err != nil {
		return nil, fmt.Errorf("inbox: %w", err)
	}
	return &Inbox{cfg: c, batchMax: batchMax, statements: map[sqltx.Dialect]*statements{
		sqltx.DialectPostgres: newStatements(sqltx.DialectPostgres, c.Table),
		sqltx.DialectSQLite:   newStatements(sqltx.DialectSQLite, c.Table),
	}}, nil
}
