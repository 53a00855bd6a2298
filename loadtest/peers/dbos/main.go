// Command dbos measures DBOS workflows for loadtest/bench, as one of its child processes. It is a separate
// module, because nothing else needs that library.
package main

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"os"
	"sync/atomic"
	"time"
	"uuid"

	"github.com/dbos-inc/dbos-transact-golang/dbos"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/warifu/warifu/loadtest/measure"
)

const (
	resultBytes = 200
	warmUp      = 400 * time.Millisecond
)

// job is the part of the benchmark's job that applies here.
type job struct {
	Callers, Steps, Database int
	Seconds                  float64
	Address                  string
}

func main() {
	var j job
	if err := json.NewDecoder(os.Stdin).Decode(&j); err != nil {
		log.Fatal(err)
	}
	sample, err := run(context.Background(), &j)
	if err == nil {
		err = json.NewEncoder(os.Stdout).Encode(sample)
	}
	if err != nil {
		log.Fatal(err)
	}
}

func effect(context.Context) (string, error) {
	var raw [resultBytes / 2]byte
	_, err := rand.Read(raw[:])
	return hex.EncodeToString(raw[:]), err
}

func workflow(ctx dbos.Context, steps int) (string, error) {
	for range steps {
		if _, err := dbos.RunAsStep(ctx, effect); err != nil {
			return "", err
		}
	}
	return "", nil
}

// run gives each caller a connection, as the plain table has.
func run(ctx context.Context, j *job) (s measure.Sample, err error) {
	cfg, err := pgxpool.ParseConfig(j.Address)
	if err != nil {
		return s, err
	}
	cfg.MaxConns, cfg.MinConns = int32(j.Callers), int32(j.Callers) //nolint:gosec // a small number
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return s, err
	}
	app, err := dbos.NewContext(ctx, dbos.Config{AppName: "bench", SystemDBPool: pool, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return s, err
	}
	dbos.RegisterWorkflow(app, workflow)
	if err := dbos.Launch(app); err != nil {
		return s, err
	}
	defer dbos.Shutdown(app, time.Second) //nolint:errcheck // the measurement is over
	before, err := countSteps(ctx, pool)
	if err != nil {
		return s, err
	}
	var total atomic.Int64
	plan := measure.Plan{Callers: j.Callers, Warm: warmUp, Window: time.Duration(j.Seconds * float64(time.Second)), DatabasePID: j.Database}
	s, err = measure.Loop(ctx, plan, func(context.Context, int) (int, error) {
		handle, err := dbos.RunWorkflow(app, workflow, j.Steps, dbos.WithWorkflowID(uuid.New().String()))
		if err == nil {
			_, err = handle.GetResult()
		}
		total.Add(int64(j.Steps))
		return j.Steps, err
	})
	after, countErr := countSteps(ctx, pool)
	if err = errors.Join(err, countErr); err == nil && after-before != total.Load() {
		err = fmt.Errorf("the database has gained %d steps; %d were acknowledged", after-before, total.Load())
	}
	return s, err
}

func countSteps(ctx context.Context, pool *pgxpool.Pool) (n int64, err error) {
	err = pool.QueryRow(ctx, "SELECT count(*) FROM dbos.operation_outputs").Scan(&n)
	return n, err
}
