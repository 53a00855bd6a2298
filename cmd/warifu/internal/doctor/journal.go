package doctor

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/warifu/warifu/cmd/warifu/internal/config"
	"github.com/warifu/warifu/server/presence"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/sqlstore"
)

var journalWarning = checkResult{"journal", statusWarn, presence.NoJournalWarning}

// checkServerJournal reads a server's response to /readyz?verbose.
func checkServerJournal(ready string) []checkResult {
	if strings.Contains(ready, "[!] journal missing") {
		return []checkResult{journalWarning}
	}
	return nil
}

// checkDatabaseJournal warns if a database has FAIL_OPEN consumers and a server without a journal.
func checkDatabaseJournal(ctx context.Context, c *config.Config) []checkResult {
	switch affected, err := failsOpenWithoutJournal(ctx, c.SQLConfig(nil)); {
	case err != nil:
		return []checkResult{{"journal", statusWarn, c.Target().WrapError("read the servers and consumers of", err).Error()}}
	case affected:
		return []checkResult{journalWarning}
	}
	return nil
}

func failsOpenWithoutJournal(ctx context.Context, c sqlstore.Config) (affected bool, err error) {
	c.Conns, c.SweepConns, c.SweepTimeout = 1, 1, c.CallTimeout
	store, err := sqlstore.Open(ctx, c)
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	if missing, err := presence.JournalMissing(ctx, store.Registry()); err != nil || !missing {
		return false, err
	}
	rows, err := store.Registry().Load(ctx, 0)
	return slices.ContainsFunc(rows.Consumers, func(c registry.Consumer) bool { return !c.Deleted && c.OnUnavailable == registry.FailOpen }), err
}
