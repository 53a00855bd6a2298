package main

import (
	"context"

	"github.com/warifu/warifu/loadtest/ratio"
)

// callersSQL is the number of concurrent whole-job callers on PostgreSQL.
const callersSQL = 64

// sqlReplays compares replays of stored results with new claims on PostgreSQL.
func sqlReplays(ctx context.Context, f *fixture) (*ratio.Experiment, error) {
	db, err := f.startPostgres(ctx)
	if err != nil {
		return nil, err
	}
	ours, err := f.startWarifuOn(ctx, db)
	if err != nil {
		return nil, err
	}
	return replays(ctx, f, ours, func(name string, j job) ratio.Side { return db.side(f, name, countWarifuRows, j) })
}
