package pebble

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
)

// syncFaults blocks or fails file syncs on demand.
type syncFaults struct {
	mu   sync.Mutex
	gate chan struct{} // if set, syncs wait until it is closed
	err  error
}

func (v *syncFaults) String() string { return "syncFaults" }

func (v *syncFaults) MaybeError(op errorfs.Op) error {
	if op.Kind != errorfs.OpFileSyncData && op.Kind != errorfs.OpFileSync {
		return nil
	}
	v.mu.Lock()
	gate, err := v.gate, v.err
	v.mu.Unlock()
	if gate != nil {
		<-gate
	}
	return err
}

func (v *syncFaults) set(gate chan struct{}, err error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.gate, v.err = gate, err
}

func TestStalledDiskRejectsClaimsUntilItRecovers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		syncs := &syncFaults{}
		s := mustOpen(t, Config{FS: errorfs.Wrap(vfs.NewMem(), syncs), Clock: time.Now})
		ctx, cancel := context.WithCancel(t.Context())
		ran := make(chan error, 1)
		go func() { ran <- s.Run(ctx) }()
		insertMany(t, s, "before", 1)

		gate := make(chan struct{})
		syncs.set(gate, nil)
		inFlight := make(chan error, 1)
		callerCtx, cancelCaller := context.WithTimeout(ctx, time.Second)
		defer cancelCaller()
		go func() {
			_, err := s.InsertOrGet(callerCtx, []claim.Request{testRequest("inside", claim.AttemptID{1})})
			inFlight <- err
		}()
		if err := <-inFlight; !errors.Is(err, storage.ErrUnknown) {
			t.Errorf("claim that timed out during the stall = %v, want ErrUnknown", err)
		}
		time.Sleep(heartbeatInterval + StallMaxDefault)
		synctest.Wait()
		if err := s.Ready(ctx); !errors.Is(err, storage.ErrUnavailable) {
			t.Errorf("Ready on a stalled disk = %v, want ErrUnavailable", err)
		}
		_, err := s.InsertOrGet(ctx, []claim.Request{testRequest("outside", claim.AttemptID{1})})
		if !errors.Is(err, storage.ErrUnavailable) {
			t.Errorf("claim on a stalled disk = %v, want ErrUnavailable", err)
		}
		syncs.set(nil, nil)
		close(gate)
		synctest.Wait()
		if err := s.Ready(ctx); err != nil {
			t.Errorf("Ready after the disk recovered = %v, want nil", err)
		}
		insertMany(t, s, "after", 1)
		cancel()
		if err := <-ran; err != nil {
			t.Errorf("run: %v", err)
		}
	})
}

// An operating system may report a lost write only once, so a retry is not safe. The
// test runs a child process, which must exit without acknowledging the claim.
func TestFailedSyncExitsTheProcessWithoutAcknowledging(t *testing.T) {
	t.Parallel()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), self)
	cmd.Env = append(os.Environ(), failedSyncEnv+"=1")
	out, err := cmd.CombinedOutput()
	if _, ok := errors.AsType[*exec.ExitError](err); !ok {
		t.Fatalf("child error = %v, want a non-zero exit\n%s", err, out)
	}
	if strings.Contains(string(out), "acknowledged") || !strings.Contains(string(out), "fatal store error") {
		t.Fatalf("want a fatal store error and no acknowledgment in the child's output: %s", out)
	}
}

// failedSyncEnv makes the test binary run failedSync instead of the tests.
const failedSyncEnv = "WARIFU_PEBBLE_FAILED_SYNC"

func failedSync() {
	v := &syncFaults{}
	s, err := Open(Config{
		Dir: "store", FS: errorfs.Wrap(vfs.NewMem(), v), Clock: time.Now,
	})
	if err != nil {
		fmt.Println("open:", err)
		return
	}
	v.set(nil, errors.New("input/output error"))
	_, err = s.InsertOrGet(context.Background(), []claim.Request{testRequest("a", claim.AttemptID{1})})
	fmt.Println("acknowledged:", err)
}

// spaceFS reports a given amount of free space.
type spaceFS struct {
	vfs.FS
	mu   sync.Mutex
	free uint64
}

func (f *spaceFS) GetDiskUsage(string) (vfs.DiskUsage, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return vfs.DiskUsage{AvailBytes: f.free}, nil
}

func TestLowDiskRejectsNewClaimsThenDropsBodiesButCompletes(t *testing.T) {
	t.Parallel()
	fs := &spaceFS{FS: vfs.NewMem(), free: math.MaxUint64}
	s := mustOpen(t, Config{FS: fs, Clock: storagetest.NewClock(epoch).Now, FreeClaimsMin: 1000, FreeBodiesMin: 100})
	ctx := context.Background()
	claimEvent := func(event string) storage.Found {
		found, err := s.InsertOrGet(ctx, []claim.Request{testRequest(event, claim.AttemptID{1})})
		if err != nil {
			t.Fatal(err)
		}
		return found[0]
	}
	setFreeBytes := func(n uint64) {
		fs.mu.Lock()
		fs.free = n
		fs.mu.Unlock()
		s.measureSpace()
		want := int64(-1)
		if n <= math.MaxInt64 {
			want = int64(n)
		}
		if stats, err := s.Stats(ctx); err != nil || stats.FreeBytes != want {
			t.Errorf("%d bytes are free, %v; want %d", stats.FreeBytes, err, want)
		}
	}
	setFreeBytes(math.MaxUint64)
	first, second := claimEvent("a").Record, claimEvent("b").Record
	complete := func(rec claim.Record) storage.Found {
		c := claim.Completion{Outcome: claim.Succeeded, Body: []byte("result")}.Summed()
		found, err := s.Transition(ctx, []claim.Transition{{
			Kind: claim.Complete, Key: rec.Key, Attempt: rec.AttemptID, Fence: rec.Fence, Completion: &c,
		}})
		if err != nil {
			t.Fatal(err)
		}
		return found[0]
	}
	setFreeBytes(999)
	if f := claimEvent("c"); !errors.Is(f.Err, storage.ErrFull) {
		t.Errorf("new claim below FreeClaimsMin = %+v, want ErrFull", f)
	}
	if f := claimEvent("a"); f.Err != nil || f.Record.AttemptID != first.AttemptID {
		t.Errorf("existing key below FreeClaimsMin = %+v, want its record", f)
	}
	if err := s.Ready(ctx); !errors.Is(err, storage.ErrFull) {
		t.Errorf("Ready below FreeClaimsMin = %v, want ErrFull", err)
	}
	if f := complete(first); f.Record.State != claim.Completed || string(f.Record.Completion.Body) != "result" {
		t.Errorf("completion below FreeClaimsMin = %+v, want it stored with its body", f)
	}
	setFreeBytes(99)
	for size, want := range map[int32]error{100: nil, 5000: storage.ErrFull} {
		rec := claimEvent("b").Record
		step := claim.StepReport{Name: fmt.Sprint(size), Status: claim.StepFinished, Result: make([]byte, size)}
		found, err := s.Transition(ctx, []claim.Transition{{
			Kind: claim.SaveSteps, Key: rec.Key, Attempt: rec.AttemptID, Fence: rec.Fence,
			Steps: &claim.StepChange{Base: rec.Steps, Reports: []claim.StepReport{step}, ResultBytesMax: claim.ResultBytesMax},
		}})
		if err != nil || !errors.Is(found[0].Err, want) {
			t.Errorf("step result of %d bytes below FreeBodiesMin = %+v, %v; want the error %v", size, found, err, want)
		}
	}
	if rec := claimEvent("b").Record; len(rec.StepsWithResults()) != 1 || len(rec.StepsWithResults()[0].Result) != 100 {
		t.Errorf("steps below FreeBodiesMin = %+v, want only the small one, with its result", rec.StepsWithResults())
	}
	if f := complete(second); f.Record.State != claim.Completed || f.Record.Completion.Body != nil || f.Record.Completion.Omitted != claim.StoreFull {
		t.Errorf("completion below FreeBodiesMin = %+v, want its body omitted as StoreFull", f.Record.Completion)
	}
	setFreeBytes(1000)
	if f := claimEvent("c"); f.Err != nil {
		t.Errorf("new claim at FreeClaimsMin = %+v, want no error", f)
	}
}

func TestFreeBodiesMinMustNotExceedTheDefaultFreeClaimsMin(t *testing.T) {
	t.Parallel()
	for free, valid := range map[uint64]bool{100: true, FreeClaimsMinDefault: true, FreeClaimsMinDefault + 1: false} {
		err := Config{Dir: "store", Clock: storagetest.NewClock(epoch).Now, FreeBodiesMin: free}.validate()
		if (err == nil) != valid {
			t.Errorf("FreeBodiesMin %d: got %v, want valid = %v", free, err, valid)
		}
	}
}
