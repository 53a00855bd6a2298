// Package replication confirms that rows which are visible on a PostgreSQL primary have reached its
// synchronous standbys.
//
// If a commit's wait for the standbys is canceled, the commit still becomes visible and reports
// success. The only sign is a warning, which Go drivers pass to a callback that belongs to the
// application. So neither a successful commit nor a visible row proves replication.
package replication

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"time"

	"github.com/warifu/warifu/sdk/go/sqltx"
)

// ErrUnconfirmed means that a failover may still lose the rows. Try again later.
var ErrUnconfirmed = errors.New("the synchronous standby has not confirmed the commit")

const timeout = 10 * time.Second

const positionQuery = `SELECT pg_current_wal_flush_lsn()::TEXT, pg_postmaster_start_time(),
  current_setting('synchronous_standby_names'), current_setting('synchronous_commit')`

// standbysQuery counts the synchronous standbys that have reached WAL position $1. If the database
// role lacks pg_read_all_stats, the state column is NULL and all connected standbys count.
// The count is 0 if the primary's start time differs from $2, which reveals a failover since
// positionQuery ran.
const standbysQuery = `SELECT count(*) FROM pg_catalog.pg_stat_replication
WHERE pg_postmaster_start_time() = $2::TIMESTAMPTZ AND (state IS NULL OR sync_priority > 0 AND
  CASE $3::TEXT WHEN 'remote_write' THEN write_lsn ELSE flush_lsn END >= $1::TEXT::PG_LSN)`

// Step runs statements.
type Step func(ctx context.Context, tx sqltx.Tx) error

// Confirm waits until everything that was visible before the call is replicated. Call it only where
// synchronous_standby_names is set.
//
// The commit callback must run a Step and commit its statements, together or one by one. The lock
// callback must lock the rows to be confirmed, and fail if one is missing. A row lock assigns a
// transaction ID and writes WAL, so its commit waits for the standbys. That wait can be canceled
// too, so Confirm then checks the standbys' WAL positions. Without permission to read the
// positions, it checks only that enough standbys are connected.
func Confirm(ctx context.Context, commit func(context.Context, Step) error, lock Step) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var position, names, level string
	var started time.Time
	var want, got int
	err := commit(ctx, func(ctx context.Context, tx sqltx.Tx) error {
		if err := tx.QueryRow(ctx, positionQuery).Scan(&position, &started, &names, &level); err != nil {
			return err
		}
		want = required(names, level)
		return lock(ctx, tx)
	})
	if err == nil && want > 0 {
		err = commit(ctx, func(ctx context.Context, tx sqltx.Tx) error {
			return tx.QueryRow(ctx, standbysQuery, position, started, level).Scan(&got)
		})
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrUnconfirmed, err)
	}
	if got < want {
		return fmt.Errorf("%w: %d of %d standbys have WAL position %s", ErrUnconfirmed, got, want, position)
	}
	return nil
}

var standbyCount = regexp.MustCompile(`(?i)^\s*(?:(?:first|any)\s+)?(\d+)\s*\(`)

// required returns how many standbys a commit waits for, given the values of
// synchronous_standby_names and synchronous_commit.
func required(names, level string) int {
	if names == "" || level == "off" || level == "local" {
		return 0
	}
	if m := standbyCount.FindStringSubmatch(names); m != nil {
		n, _ := strconv.Atoi(m[1]) // the pattern has digits only
		return n
	}
	return 1
}
