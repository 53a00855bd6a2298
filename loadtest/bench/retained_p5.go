package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	engine "github.com/cockroachdb/pebble/v2"

	"github.com/warifu/warifu/loadtest/measure"
	"github.com/warifu/warifu/loadtest/ratio"
)

// fewRetained is the smaller store of P5.
const fewRetained = 100_000

// Roles of children beside those of job.go.
const (
	roleCompact = "compact"
	roleP5      = "retained-p5"
)

func init() {
	roles[roleCompact], roles[roleP5] = compact, retainedP5
	all = append(all, experiment{"P5", p5})
}

// What the sides report.
const (
	diskPerKey    = "disk_bytes_per_key"
	plainPerKey   = "plain_bytes_per_key"
	diskShare     = "disk_over_plain"
	filterPerKey  = "filter_bytes_per_key"
	plainOverDisk = "plain_over_disk"
	keysPerFilter = "filter_keys_per_2_bytes"
)

// p5: fresh claims beside many retained keys and beside few, and what a retained
// key costs in memory and, once all is compacted, on disk.
func p5(ctx context.Context, f *folder) (*ratio.Experiment, error) {
	var (
		sides [2]ratio.Side
		sizes [2]measure.Sample
	)
	for i, keys := range []int{f.opts.many, fewRetained} {
		template := f.sub("template-" + count(keys))
		if _, err := (&job{Role: "fill", Dir: template, Keys: keys}).run(ctx); err != nil {
			return nil, err
		}
		var err error
		if sizes[i], err = (&job{Role: roleCompact, Dir: template, Keys: keys}).run(ctx); err != nil {
			return nil, err
		}
		sides[i] = f.fresh(count(keys)+" retained", template, job{Role: roleP5, Callers: submitters, Keys: keys})
		sides[i].Measure = with(sides[i].Measure, sizes[i].Extra)
	}
	many, few := sides[0].Name, sides[1].Name
	return &ratio.Experiment{
		Name: f.name, Sides: sides[:],
		Comparisons: []ratio.Comparison{{ID: f.name, Unit: "claims", Ours: many, Against: few, Budget: 0.85}},
		Floors: []ratio.Floor{
			{ID: f.name, What: many + ": filter bytes per key", Side: many, Key: filterPerKey},
			{ID: f.name, What: many + ": keys per 2 filter bytes", Side: many, Key: keysPerFilter, Budget: 1},
			{ID: f.name, What: many + ": bytes on disk per key, compacted", Side: many, Key: diskPerKey},
			{ID: f.name, What: many + ": uncompressed bytes per key and record", Side: many, Key: plainPerKey},
			{ID: f.name, What: many + ": uncompressed size ÷ size on disk", Side: many, Key: plainOverDisk, Budget: 1 / 1.5},
		},
	}, nil
}

type sampler = func(context.Context, int) (measure.Sample, error)

// with adds what was measured once to every sample.
func with(measured sampler, extra map[string]float64) sampler {
	return func(ctx context.Context, round int) (measure.Sample, error) {
		s, err := measured(ctx, round)
		if err != nil {
			return s, err
		}
		for k, v := range extra {
			s.Extra[k] = v
		}
		return s, nil
	}
}

// retainedP5 is retained, and what the filter takes for each key.
func retainedP5(ctx context.Context, j *job) (measure.Sample, error) {
	s, err := retainedAfter(ctx, j, 0)
	if err != nil {
		return s, err
	}
	if s.Extra["filter_keys"] == 0 {
		return s, errors.New("the filter was not built in time")
	}
	perKey := s.Extra["filter_bytes"] / s.Extra["filter_keys"]
	s.Extra[filterPerKey], s.Extra[keysPerFilter] = perKey, 2/perKey
	return s, nil
}

// compact brings a store that nobody has open into its smallest form, and
// compares that with the plain bytes of what is in it.
func compact(ctx context.Context, j *job) (s measure.Sample, err error) {
	dir := filepath.Join(j.Dir, "db")
	opts, err := engineOptions(dir)
	if err != nil {
		return s, err
	}
	db, err := engine.Open(dir, opts)
	if err != nil {
		return s, err
	}
	if err := errors.Join(db.Compact(ctx, []byte{0}, []byte{0xff, 0xff}, true), db.Close()); err != nil {
		return s, fmt.Errorf("compact: %w", err)
	}
	// Opened again, the engine removes what the compaction left behind.
	if db, err = engine.Open(dir, opts); err != nil {
		return s, err
	}
	plain, err := plainBytes(db)
	if err := errors.Join(err, db.Close()); err != nil {
		return s, err
	}
	disk, err := bytesOf(dir, ".sst")
	if err != nil {
		return s, err
	}
	keys := float64(j.Keys)
	s.Extra = map[string]float64{
		diskPerKey: disk / keys, plainPerKey: plain / keys, diskShare: disk / plain, plainOverDisk: plain / disk,
	}
	return s, nil
}

// plainBytes adds up all keys and values.
func plainBytes(db *engine.DB) (sum float64, err error) {
	it, err := db.NewIter(nil)
	if err != nil {
		return 0, err
	}
	for ok := it.First(); ok; ok = it.Next() {
		sum += float64(len(it.Key()) + len(it.Value()))
	}
	return sum, errors.Join(it.Error(), it.Close())
}

func bytesOf(dir, ext string) (sum float64, err error) {
	files, err := filepath.Glob(filepath.Join(dir, "*"+ext))
	if err != nil {
		return 0, err
	}
	for _, file := range files {
		info, err := os.Stat(file)
		if err != nil {
			return 0, err
		}
		sum += float64(info.Size())
	}
	return sum, nil
}
