package migrate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// The first retry is immediate. Later ones back off exponentially.
const (
	triesMax   = 6
	backoffMin = 50 * time.Millisecond
	callMax    = 10 * time.Second // timeout of a statement that tracks progress; migration steps have none
)

// retry calls the function until it succeeds, fails permanently or has run triesMax times. Retrying
// is safe even if a failed call did commit, because migration steps are idempotent and progress is
// recorded with compare-and-set.
func retry(ctx context.Context, action string, try func() error) error {
	var err error
	for n := range triesMax {
		if n > 1 {
			if sleepJittered(ctx, backoffMin<<(n-2)) != nil {
				break
			}
		}
		if err = try(); err == nil {
			return nil
		}
		if ctx.Err() != nil || !isTransient(err) {
			break
		}
	}
	if cause := context.Cause(ctx); cause != nil && !errors.Is(err, cause) {
		return fmt.Errorf("%s: %w (%w)", action, cause, err)
	}
	if sqlState(err) == "XXA00" {
		return fmt.Errorf("%s: %w: %w", action, ErrHalfApplied, err)
	}
	return fmt.Errorf("%s: %w", action, err)
}

// sleepJittered waits for d ± 25%, so that waiting processes do not retry in lockstep.
func sleepJittered(ctx context.Context, d time.Duration) error {
	return backoff.Sleep(ctx, backoff.Jitter(d-d/4, d+d/4, rand.Float64()))
}

// transientCodes are the SQLSTATEs after which the same statement may succeed.
var transientCodes = []string{
	"40001", "40003", "40P01", // serialization failure, ambiguous result, deadlock
	"57P01", "57P02", "57P03", // a server shuts down or starts
	"58C00", "58C01", // CockroachDB: a range or node is unreachable
	"53300",                            // too many connections
	"55P03",                            // lock timeout
	"55000",                            // CockroachDB: the object is being added or dropped
	"42P07", "42701", "42710", "42704", // a race between IF [NOT] EXISTS statements
}

func isTransient(err error) bool {
	if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok {
		switch {
		case strings.HasPrefix(pgErr.Code, "08"), slices.Contains(transientCodes, pgErr.Code):
			return true
		case pgErr.Code == "23505": // PostgreSQL: concurrent CREATE IF NOT EXISTS statements collided in the catalog
			return strings.HasPrefix(pgErr.ConstraintName, "pg_")
		}
		// PostgreSQL: two sessions changed the same catalog row.
		return pgErr.Code == "XX000" && strings.HasPrefix(pgErr.Message, "tuple concurrently ")
	}
	var netErr net.Error
	var connectErr *pgconn.ConnectError
	return pgconn.SafeToRetry(err) || errors.As(err, &netErr) || errors.As(err, &connectErr) ||
		errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, net.ErrClosed) ||
		errors.Is(err, context.DeadlineExceeded) // the try's own timeout; retry has already checked the caller's context
}

func sqlState(err error) string {
	if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok {
		return pgErr.Code
	}
	return ""
}
