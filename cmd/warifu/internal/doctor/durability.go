package doctor

import (
	"context"
	"errors"
	"fmt"

	"github.com/warifu/warifu/cmd/warifu/internal/config"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/sqlstore"
)

// checkDurability checks that PostgreSQL's commits survive a power failure and a failover.
func checkDurability(d sqlstore.Durability) []checkResult {
	disk := checkResult{"durability", statusOK, "fsync=on, synchronous_commit=" + d.SynchronousCommit}
	if !d.Fsync {
		disk = checkResult{"durability", statusFail, "fsync=off: a power failure loses acknowledged claims; run ALTER SYSTEM SET fsync = on and reload"}
	}
	replication := checkResult{"replication", statusOK, "no standby"}
	synchronous := d.StandbyNames != "" && d.SynchronousCommit != "local"
	switch {
	case synchronous && d.Standbys == 0:
		replication = checkResult{"replication", statusFail, "synchronous_standby_names is set but no standby is connected, so claims fail until one connects"}
	case synchronous:
		replication.Detail = "commits wait for " + output.Plain(d.StandbyNames)
	case d.Standbys > 0:
		replication = checkResult{"replication", statusWarn,
			"commits do not wait for a standby, so a failover can lose claims: set synchronous_standby_names, and do not use synchronous_commit=local"}
	}
	return []checkResult{disk, replication}
}

// checkHistoryLoss fails if a server has reported commits lost in a database failover, until an
// operator resolves that report.
func checkHistoryLoss(ctx context.Context, c *config.Config, d sqlstore.Durability) checkResult {
	if d.WALError != "" {
		return checkResult{"history", statusWarn, "servers cannot detect a lossy failover: " + output.Plain(d.WALError)}
	}
	lost, err := unresolvedLoss(ctx, c.SQLConfig(nil))
	switch {
	case err != nil:
		return checkResult{"history", statusWarn, c.Target().WrapError("read the findings of", err).Error()}
	case lost != nil:
		return checkResult{"history", statusFail, fmt.Sprintf("the database lost acknowledged commits: follow the failover runbook, then resolve finding %s: %s", lost.ID, output.Plain(string(lost.Details)))}
	}
	return checkResult{"history", statusOK, "no server has an unresolved report of lost commits"}
}

func unresolvedLoss(ctx context.Context, c sqlstore.Config) (lost *registry.Finding, err error) {
	c.Conns, c.SweepConns, c.SweepTimeout = 1, 1, c.CallTimeout
	store, err := sqlstore.Open(ctx, c)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	lost, _, err = registry.FindHistoryLoss(ctx, store.Registry())
	return lost, err
}
