package runjournal

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/shared/filelog"
	"github.com/warifu/warifu/sdk/go/shared/filelog/disk"
	"github.com/warifu/warifu/sdk/go/shared/filelog/disktest"
)

// The journal logs each run of a handler that the server has not seen. Ran ends a run with its
// completion, Unknown without an outcome, and Void as having had no effect. Settled removes the runs
// that have been reconciled with the server. completion(n, size) is run n's, with a body of size bytes.

var background = context.Background()

// Pending entries are in the order in which the runs began. Open and voided runs are not pending.
func TestEndedRunsArePendingUntilSettled(t *testing.T) {
	t.Parallel()
	inMemoryAndOnDisk(t, func(t *testing.T, fsys disk.FS) {
		t.Helper()
		j := openOn(t, fsys)
		var handles []*Handle
		for n := range 5 {
			handles = append(handles, begin(t, j, n))
		}
		wantPending(t, j)
		must(t, handles[3].Ran(completion(3, 10)))
		must(t, handles[0].Unknown())
		must(t, handles[1].Void())
		must(t, handles[2].Ran(completion(2, 10)))
		wantPending(t, j, unknownOutcomeEntry(0), completedEntry(2, 10), completedEntry(3, 10))
		if s := j.Stats(); s.Waiting != 3 || s.Open != 1 || s.Oldest != start || s.Broken || s.BytesMax != BytesMin {
			t.Errorf("stats = %+v, want 3 waiting, 1 open, the first run as oldest, and a working journal", s)
		}
		entries, mark, err := j.Pending(Mark{}, 2)
		if err != nil || len(entries) != 2 || entries[1].EventID != "order-2" {
			t.Fatalf("Pending with limit 2 = %v, %v; want order-0 and order-2", entries, err)
		}
		must(t, j.Settled(mark))
		must(t, j.Settled(mark)) // settling twice is harmless
		wantPending(t, j, completedEntry(3, 10))
		for _, err := range []error{handles[3].Ran(Completion{}), handles[0].Void(), handles[1].Unknown(), handles[2].Void()} {
			if !errors.Is(err, ErrEnded) {
				t.Errorf("ending a run twice = %v, want ErrEnded", err)
			}
		}
		must(t, handles[4].Void())
		_, mark = allPending(t, j)
		must(t, j.Settled(mark))
		if s := j.Stats(); s.Waiting+s.Open != 0 || s.Bytes != 0 || !s.Oldest.IsZero() {
			t.Errorf("stats = %+v, want an empty journal", s)
		}
		wantClosedJournalFails(t, j)
	})
}

// wantClosedJournalFails closes j and checks that every later call returns ErrBroken.
func wantClosedJournalFails(t *testing.T, j *Journal) {
	t.Helper()
	o := begin(t, j, 9)
	must(t, j.Close())
	must(t, j.Close())
	_, beginErr := j.Begin(t.Context(), sampleRun(10))
	_, _, pendingErr := j.Pending(Mark{}, 1)
	for _, err := range []error{beginErr, pendingErr, o.Ran(Completion{}), o.Void(), o.Unknown(), j.Settled(Mark{})} {
		if !errors.Is(err, ErrBroken) {
			t.Errorf("call on a closed journal = %v, want ErrBroken", err)
		}
	}
	if !j.Stats().Broken {
		t.Error("Stats().Broken = false after Close, want true")
	}
}

// The test uses the real file system. A run that was still open comes back as "may have run".
func TestUnsettledRunsSurviveReopening(t *testing.T) {
	t.Parallel()
	cfg := Config{Path: filepath.Join(t.TempDir(), "runs"), Clock: clock, BytesMax: BytesMin}
	reopen := func() *Journal {
		t.Helper()
		j, err := Open(cfg)
		must(t, err)
		t.Cleanup(func() { _ = j.Close() })
		return j
	}
	j := reopen()
	begin(t, j, 0)
	must(t, begin(t, j, 1).Ran(completion(1, 5_000)))
	must(t, begin(t, j, 2).Void())
	must(t, begin(t, j, 3).Unknown())
	if _, err := Open(cfg); !errors.Is(err, ErrLocked) {
		t.Errorf("opening an open journal = %v, want ErrLocked", err)
	}
	must(t, j.Close())

	j = reopen()
	wantPending(t, j, unknownOutcomeEntry(0), completedEntry(1, 5_000), unknownOutcomeEntry(3))
	_, mark, err := j.Pending(Mark{}, 1)
	must(t, err)
	must(t, j.Settled(mark)) // settles run 0 only
	begin(t, j, 4)
	must(t, j.Close())

	j = reopen()
	wantPending(t, j, completedEntry(1, 5_000), unknownOutcomeEntry(3), unknownOutcomeEntry(4))
	_, mark = allPending(t, j)
	must(t, j.Settled(mark))
	if n := j.log.Stats().Records; n != 0 {
		t.Errorf("the log has %d records after every run was settled, want 0", n)
	}
	must(t, j.Close())
	wantPending(t, reopen())
}

// Runs that have begun can still end. A short result is stored whole, and a long one is
// replaced by its hash.
func TestFullJournalRefusesNewRunsButEndsOpenOnes(t *testing.T) {
	t.Parallel()
	inMemoryAndOnDisk(t, func(t *testing.T, fsys disk.FS) {
		t.Helper()
		j := openOn(t, fsys)
		var handles []*Handle
		var err error
		for {
			var o *Handle
			if o, err = j.Begin(t.Context(), sampleRun(len(handles))); err != nil {
				break
			}
			handles = append(handles, o)
		}
		s := j.Stats()
		if !errors.Is(err, ErrFull) || s.Refused != 1 || s.Bytes > BytesMin || s.Bytes < BytesMin-2*endReserveBytes || len(handles) < 40 {
			t.Fatalf("after %d runs: %v, stats %+v; want ErrFull after at least 40 runs, with the journal nearly full", len(handles), err, s)
		}
		must(t, handles[0].Ran(completion(0, 2_000)))
		must(t, handles[1].Ran(completion(1, 700)))
		got, _ := allPending(t, j)
		body := completion(0, 2_000).Body
		sum := sha256.Sum256(body)
		if c := got[0].Completion; c.Body != nil || c.Omitted != omittedTooLarge || !bytes.Equal(c.SHA256, sum[:]) || c.Metadata["n"] != "0" || c.Outcome != 1 {
			t.Errorf("long result = %+v, want the body omitted as too large, with its hash, metadata and outcome", c)
		}
		wantPending(t, j, got[0], completedEntry(1, 700))
		for n, o := range handles[2:] {
			must(t, o.Ran(completion(n+2, 700)))
		}
		if s := j.Stats(); s.Bytes > BytesMin || s.Waiting != len(handles) {
			t.Errorf("stats = %+v, want every run waiting, within BytesMin", s)
		}
		_, mark, err := j.Pending(Mark{}, 10)
		must(t, err)
		must(t, j.Settled(mark))
		must(t, begin(t, j, 900).Ran(completion(900, 3_000))) // settling freed enough space for a long result
		got, _ = allPending(t, j)
		if last := got[len(got)-1]; len(last.Completion.Body) != 3_000 {
			t.Errorf("last entry = %+v, want its body of 3000 bytes", last)
		}
		s = j.Stats()
		must(t, j.Close())
		if fsys != nil { // the counters match the files
			if again := openOn(t, fsys).Stats(); again.Bytes != s.Bytes || again.Waiting != s.Waiting {
				t.Errorf("stats %+v after a restart, %+v before", again, s)
			}
		}
	})
}

// A completion that exceeds any size limit is marked as too large. "largest" is exactly at
// the limits, and "left out" was already omitted by the caller.
func TestOversizedCompletionKeepsItsOutcome(t *testing.T) {
	t.Parallel()
	big, many := strings.Repeat("x", metadataBytesMax+1), map[string]string{}
	for n := range metadataMax + 1 {
		many[string(rune('a'+n))] = ""
	}
	sum := sha256.Sum256(make([]byte, bodyBytesMax+1))
	for name, c := range map[string]Completion{
		"body":     {Body: make([]byte, bodyBytesMax+1)},
		"metadata": {Metadata: map[string]string{"k": big}},
		"pairs":    {Metadata: many},
		"type":     {ContentType: big},
		"left out": {Omitted: 6, SHA256: sum[:]},
		"largest":  {Body: make([]byte, bodyBytesMax), ContentType: big[:typeBytesMax], Metadata: map[string]string{"k": big[:metadataBytesMax-1]}},
	} {
		j, err := Open(Config{Path: "runs", BytesMax: 1 << 20, Clock: clock, fs: disktest.New()})
		must(t, err)
		c.Outcome = 2
		must(t, begin(t, j, 1).Ran(c))
		got, _ := allPending(t, j)
		stored := got[0].Completion
		if stored.Outcome != 2 || (stored.Omitted == omittedTooLarge) != (name != "largest" && name != "left out") {
			t.Errorf("%s: stored %+v, want outcome 2, marked too large only if it exceeds a limit", name, stored)
		}
		if (name == "body" || name == "left out") && !bytes.Equal(stored.SHA256, sum[:]) {
			t.Errorf("%s: SHA-256 = %x, want that of the omitted body", name, stored.SHA256)
		}
		if name == "largest" && len(stored.Body) != bodyBytesMax {
			t.Errorf("%s: the body has %d bytes, want bodyBytesMax", name, len(stored.Body))
		}
		must(t, j.Close())
		again, err := Open(Config{Path: "runs", BytesMax: 1 << 20, Clock: clock, fs: j.cfg.fs})
		must(t, err)
		wantPendingCompletions(t, again, got)
	}
}

func wantPendingCompletions(t fatalT, j *Journal, want []Entry) {
	t.Helper()
	got, _ := allPending(t, j)
	if len(got) != len(want) {
		t.Fatalf("%d entries, want %d", len(got), len(want))
	}
	for i := range want {
		g, w := got[i].Completion, want[i].Completion
		if got[i].EventID != want[i].EventID || g.Outcome != w.Outcome || !bytes.Equal(g.Body, w.Body) || !bytes.Equal(g.SHA256, w.SHA256) {
			t.Fatalf("entry %d: %+v, want %+v", i, g, w)
		}
	}
}

func TestRunsAreValidatedAgainstTheServersLimits(t *testing.T) {
	t.Parallel()
	if int32(omittedTooLarge) != int32(warifuv1.ResultOmitted_RESULT_OMITTED_TOO_LARGE) {
		t.Error("the journal's value for an oversized result differs from the protocol's")
	}
	j := openOn(t, nil)
	for name, edit := range map[string]func(*Run){
		"no consumer": func(r *Run) { r.Consumer = "" },
		"no event":    func(r *Run) { r.EventID = "" },
		"no attempt":  func(r *Run) { r.AttemptID = "" },
		"long event":  func(r *Run) { r.EventID = strings.Repeat("CANARY", 100) },
		"digests":     func(r *Run) { r.Digests = make([]Digest, digestsMax+1) },
		"value":       func(r *Run) { r.Digests[0].Value = make([]byte, valueBytesMax+1) },
	} {
		r := sampleRun(1)
		edit(&r)
		if _, err := j.Begin(t.Context(), r); !errors.Is(err, ErrInvalid) || strings.Contains(err.Error(), "CANARY") {
			t.Errorf("%s: Begin = %v, want ErrInvalid without the run's content", name, err)
		}
	}
	for _, cfg := range []Config{{}, {Clock: clock, BytesMax: 1}} {
		if _, err := Open(cfg); err == nil {
			t.Errorf("Open(%+v) succeeded, want an error", cfg)
		}
	}
	// A valid run without a time gets the clock's.
	r := sampleRun(1)
	r.At = time.Time{}
	o, err := j.Begin(t.Context(), r)
	must(t, err)
	r.Digests[0].Value[0] = 99 // Begin must have copied it
	must(t, o.Unknown())
	got, _ := allPending(t, j)
	if got[0].At != start || got[0].Digests[0].Value[0] == 99 {
		t.Errorf("entry = %+v, want the clock's time and the original digest", got[0])
	}
}

// A full disk is temporary, so the open run can end later. A failed sync breaks the journal
// permanently.
func TestDiskErrorRefusesNewRunsAndKeepsOpenOnes(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		op        string
		cause     error
		want      error
		permanent bool
	}{{"write", syscall.ENOSPC, ErrFull, false}, {"sync", syscall.EIO, ErrBroken, true}} {
		fsys := disktest.New()
		j := openOn(t, fsys)
		open, void := begin(t, j, 0), begin(t, j, 1)
		fsys.Inject(func(op, _ string) error {
			if op == c.op {
				return c.cause
			}
			return nil
		})
		must(t, void.Void())
		if _, err := j.Begin(t.Context(), sampleRun(2)); !errors.Is(err, c.want) {
			t.Errorf("Begin = %v, want %v", err, c.want)
		}
		if err := open.Ran(completion(0, 10)); !errors.Is(err, c.want) {
			t.Errorf("Ran = %v, want %v", err, c.want)
		}
		wantPending(t, j)
		if s := j.Stats(); s.Open != 1 || s.Refused != 1 || s.Broken != c.permanent {
			t.Errorf("stats = %+v, want 1 open, 1 refused and Broken %t", s, c.permanent)
		}
		fsys.Inject(nil)
		if c.permanent {
			must(t, open.Unknown())
			_, mark := allPending(t, j)
			if err := j.Settled(mark); !errors.Is(err, ErrBroken) {
				t.Errorf("Settled = %v, want ErrBroken", err)
			}
			wantPending(t, j)
		} else {
			must(t, open.Ran(completion(0, 10))) // this write also removes the voided run
			must(t, j.Close())
			wantPending(t, openOn(t, disktest.FromImage(fsys.Image())), completedEntry(0, 10))
		}
	}
}

// The canceled run may already be on disk. The next write removes it.
func TestBeginCanceledDuringSyncLeavesNoRun(t *testing.T) {
	t.Parallel()
	fsys := disktest.New()
	j := openOn(t, fsys)
	syncing, proceed := make(chan struct{}), make(chan struct{})
	var once sync.Once
	fsys.Inject(func(op, _ string) error {
		if op == "sync" {
			once.Do(func() { close(syncing); <-proceed })
		}
		return nil
	})
	ctx, cancel := context.WithCancel(t.Context())
	var caller sync.WaitGroup
	caller.Go(func() {
		if _, err := j.Begin(ctx, sampleRun(0)); !errors.Is(err, context.Canceled) {
			t.Errorf("Begin canceled during the sync = %v, want context.Canceled", err)
		}
	})
	<-syncing
	cancel()
	caller.Wait()
	if s := j.Stats(); s.Bytes != 0 || s.Open != 0 {
		t.Errorf("stats = %+v, want an empty journal", s)
	}
	close(proceed)
	begin(t, j, 1)
	wantPending(t, openOn(t, disktest.FromImage(fsys.Image())), unknownOutcomeEntry(1))
	if _, err := j.Begin(ctx, sampleRun(2)); !errors.Is(err, context.Canceled) {
		t.Errorf("Begin with a canceled context = %v, want context.Canceled", err)
	}
	must(t, j.Close())
}

// Journals that earlier versions wrote must stay readable. The expected bytes are a begin
// record (01), an end record (02) and a forget record (03).
func TestRecordEncodingIsStable(t *testing.T) {
	t.Parallel()
	c := completion(1, 3)
	c.SHA256, c.Omitted = []byte{7}, 1
	r := sampleRun(1)
	b := appendForget(appendEnded(appendBegun(nil, 300, &r), 300, &c), []uint64{1, 305})
	const want = "01ac02ccd6b9950d0609696e76656e746f7279076f726465722d3109617474656d70742d31020f7368613235362f6f726465722e763103010201" +
		"0a7261772d7368613235360103" +
		"02ac020402036262620a746578742f706c61696e01070201610162016e0131" +
		"030201b102"
	if got := hex.EncodeToString(b); got != want {
		t.Errorf("record\n%s, want\n%s", got, want)
	}
	var s items
	must(t, s.replay(b, 3, 5))
	it := s.find(300)
	if it == nil || it.at != 5 || !it.entry.Ran || it.entry.Completion.Metadata["n"] != "1" || s.lastID != 305 {
		t.Errorf("replayed item = %+v, want completed run 300 at position 5, and last ID 305", it)
	}
	if size := filelog.Size(len(appendBegun(nil, 300, &r))) + endSize(300, &c); it.size != size {
		t.Errorf("item size = %d bytes, want %d", it.size, size)
	}
	// No truncated prefix of the records is accepted.
	for n := range b {
		var cut items
		if err := cut.replay(b[:n], 3, 1); !errors.Is(err, ErrDamaged) {
			t.Errorf("replay of the first %d bytes = %v, want ErrDamaged", n, err)
		}
	}
}
