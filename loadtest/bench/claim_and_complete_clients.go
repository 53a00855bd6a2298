package main

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/warifu/warifu/loadtest/measure"
	"github.com/warifu/warifu/loadtest/peers"
	warifu "github.com/warifu/warifu/sdk/go"
)

const randomResultLen = 200

// randomUUID returns a version 4 UUID. It avoids crypto/rand, so that making
// events takes little of the CPU that client and server share.
func randomUUID() (id uuid.UUID) {
	binary.BigEndian.PutUint64(id[:], rand.Uint64())
	binary.BigEndian.PutUint64(id[8:], rand.Uint64())
	id[6], id[8] = id[6]&0x0f|0x40, id[8]&0x3f|0x80
	return id
}

func (j *job) eventID() uuid.UUID {
	if j.Ordered {
		return uuid.Must(uuid.NewV7())
	}
	return randomUUID()
}

func randomResult() []byte {
	var raw [randomResultLen/2 + 8]byte
	for i := 0; i < randomResultLen/2; i += 8 {
		binary.BigEndian.PutUint64(raw[i:], rand.Uint64())
	}
	return hex.AppendEncode(make([]byte, 0, randomResultLen), raw[:randomResultLen/2])
}

// measureClaimAndComplete measures concurrent callers that each claim and complete new events. It stops after
// j.Keys events if that is set, and otherwise at the end of the measurement window.
func measureClaimAndComplete(ctx context.Context, j *job, do peers.Do) (s measure.Sample, err error) {
	// The Redis and PostgreSQL clients are slower with a cancellable context. If a call hangs, the
	// parent process kills this one when the benchmark times out.
	plain := context.WithoutCancel(ctx)
	var total atomic.Int64
	one := func() error {
		total.Add(1)
		id := j.eventID()
		digest := sha256.Sum256(id[:])
		return do(plain, consumer, id.String(), digest[:], randomResult)
	}
	if j.Keys > 0 {
		began := time.Now()
		err = parallel(ctx, j.Callers, j.Keys, func(int) error { return one() })
		s = measure.Sample{Ops: int64(j.Keys), Seconds: time.Since(began).Seconds()}
	} else {
		s, err = measure.Loop(ctx, j.plan(), func(context.Context, int) (int, error) { return 1, one() })
	}
	s.Extra = map[string]float64{totalClaims: float64(total.Load()), totalCompletions: float64(total.Load())}
	return s, err
}

// measureSDK uses the Go SDK's Client.Do and default options.
func measureSDK(ctx context.Context, j *job) (s measure.Sample, err error) {
	client, err := warifu.New(j.Address, warifu.WithAPIKey(j.Key))
	if err != nil {
		return s, err
	}
	defer func() { err = errors.Join(err, client.Close()) }()
	return measureClaimAndComplete(ctx, j, func(ctx context.Context, consumer, id string, digest []byte, handle peers.Handler) error {
		event := warifu.Event{Consumer: consumer, ID: id, Digests: []warifu.Digest{{Scheme: digestScheme, Value: digest}}}
		result, err := client.Do(ctx, event, func(context.Context, warifu.Grant) (warifu.Completion, error) {
			return warifu.Completion{Body: handle()}, nil
		})
		if err == nil && !result.Applied {
			err = peers.ErrSeen
		}
		return err
	})
}

func measureRedis(ctx context.Context, j *job) (measure.Sample, error) {
	do, closeClient, err := peers.RedisDo(j.Address)
	if err != nil {
		return measure.Sample{}, err
	}
	defer closeClient()
	return measureClaimAndComplete(ctx, j, do)
}

func measurePlainTable(ctx context.Context, j *job) (measure.Sample, error) {
	do, closePool, err := peers.PostgresDo(ctx, j.Address, j.Callers)
	if err != nil {
		return measure.Sample{}, err
	}
	defer closePool()
	return measureClaimAndComplete(ctx, j, do)
}
